package life

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
)

// workMax is how long work may take in a cluster without faults.
const workMax = 7 * time.Minute

// settle ends an incident, and checks the cluster.
func (l *life) settle() {
	l.repair()
	l.endFaults()
	if len(l.damaged) > 0 {
		l.do("ashlar chunkserver scrub --all --wait")
		l.changed = time.Now()
	}
	l.await("work", workMax, func() error {
		l.repair()
		return l.checkWorkHasEnded()
	})
	l.endRecovery()
	l.checkLUNs()
	l.readmitAll()
	l.checkData()
	l.checkLatest()
	l.checkStandby()
	l.repair() // reading may have revealed damage
	clear(l.damaged)
	l.pause(time.Second) // for the last writes to reach all replicas
	l.beginPeriod()
}

// endFaults ends the faults that no alarm has led to.
func (l *life) endFaults() {
	const why = "without an alarm"
	l.correctClocks(why)
	l.setRepositoryAway(false)
	l.setLatency(0)
	l.repairBucket()
	if l.slowEtcd {
		l.act(why, "slow-etcd 0s")
	}
	if len(l.cutOff) > 0 || l.delayed {
		l.act(why, "heal")
	}
	for _, m := range l.cluster.Machines {
		if l.systemDisks[m.Name] {
			l.act(why, "system-disk %s 0", m.Name)
		}
	}
	for _, s := range l.cluster.Chunkservers {
		d := l.diskOf(s)
		if d.slow {
			l.act(why, "disk %s slow 0s", s.Name)
		}
		if d.full {
			l.act(why, "disk %s unfill", s.Name)
		}
		if d.readErrors && !d.failed {
			l.act(why, "disk %s repair", s.Name)
		}
		if d.failed {
			l.act(why, "disk %s repair", s.Name)
			l.act(why, "stop %s", s.Name)
		}
	}
	for _, d := range l.cluster.Daemons() {
		if !l.hasEmptyDisk(d) {
			l.revive(why, d)
		}
	}
}

func (l *life) checkWorkHasEnded() error {
	ctx, cancel := l.within(listMax)
	defer cancel()
	tasks, tasksErr := l.cluster.Admin.ListTasks(ctx, &metav1.ListTasksRequest{})
	jobs, jobsErr := l.cluster.Admin.ListJobs(ctx, &metav1.ListJobsRequest{})
	if err := errors.Join(tasksErr, jobsErr); err != nil {
		return err
	}
	unusable := first(l.seen.volumes, func(v *metav1.Volume) bool { return !isUsable(v) || v.GetWork() != nil || v.GetReconciling() })
	unreconciled := first(l.seen.trash, (*metav1.Volume).GetReconciling)
	unfinished := first(l.seen.snapshots, func(s *metav1.Snapshot) bool {
		return s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_CUTTING || s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_DELETING
	})
	switch {
	case len(tasks.GetTasks()) > 0:
		return fmt.Errorf("a task has not ended: %v", tasks.GetTasks()[0])
	case len(jobs.GetJobs()) > 0:
		return fmt.Errorf("a job has not ended: %v", jobs.GetJobs()[0])
	case unusable != nil:
		return fmt.Errorf("volume %s is %v, with the work %v", unusable.GetName(), unusable.GetState(), unusable.GetWork())
	case unreconciled != nil:
		return fmt.Errorf("volume %s in the trash is not reconciled", unreconciled.GetName())
	case unfinished != nil:
		return fmt.Errorf("snapshot %s is %v", nameOf(unfinished), unfinished.GetState())
	case l.seen.deleting > 0:
		return fmt.Errorf("%d volumes are still being deleted", l.seen.deleting)
	}
	return nil
}

// freeAll deletes everything in a settled cluster, and waits until the disks and the repository are empty.
func (l *life) freeAll() {
	l.promoteStandby()
	requested := map[string]bool{}
	l.await("work", workMax, func() error {
		for _, b := range l.seen.backups {
			requested[b.GetRef().GetId()] = true
		}
		l.deleteAll()
		if n := len(l.seen.volumes) + len(l.seen.trash) + l.seen.deleting + len(l.seen.backups); n > 0 {
			return fmt.Errorf("%d volumes and backups are left", n)
		}
		for _, s := range l.seen.status.GetChunkservers() {
			space := s.GetSpace()
			if s.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN && space.GetContent()+space.GetVersions()+space.GetIncoming() > 0 {
				return fmt.Errorf("chunkserver %d still uses space: %v", s.GetId(), space)
			}
		}
		if garbage := l.garbage(requested); len(garbage) > 0 {
			l.do("ashlar repository prune offsite --wait")
			return fmt.Errorf("the repository still has the packs and indexes %v", garbage)
		}
		return nil
	})
	l.repair()
}

// garbage returns the packs and indexes that should be gone once the requested backups are deleted, and no other is
// listed. A deletion from before a metadata restore waits for a day, and its backup may refer to all earlier ones.
func (l *life) garbage(requested map[string]bool) (out []string) {
	families, _ := filepath.Glob(filepath.Join(l.script.Dir, "repository/*/*"))
	for _, family := range families {
		waiting := ""
		manifests, _ := filepath.Glob(filepath.Join(family, "backup/*"))
		for _, manifest := range manifests {
			id := filepath.Base(manifest)
			at, _, ok := backuporder.ParseID(id)
			beforeRestore := at.Before(l.restoredAt) || l.restored && !l.stepped.IsZero() // an id may have a wrong time
			if ok && beforeRestore && !requested[id] {
				waiting = max(waiting, id)
			}
		}
		for _, kind := range []string{"data", "index"} {
			objects, _ := filepath.Glob(filepath.Join(family, kind, "*/*"))
			for _, object := range objects {
				if filepath.Base(filepath.Dir(object)) > waiting {
					out = append(out, object)
				}
			}
		}
	}
	return out
}

// deleteAll deletes the listed volumes and backups.
func (l *life) deleteAll() {
	for _, v := range l.seen.volumes {
		for _, command := range l.releaseCommands(v.GetName()) {
			l.do("ashlar " + command)
		}
		l.do("ashlar volume delete " + v.GetName() + " --with-snapshots --now")
	}
	for _, v := range l.seen.trash {
		l.do(fmt.Sprint("ashlar volume purge ", v.GetId()))
	}
	for _, b := range l.seen.backups {
		if b.GetVolume() == b.GetGroup()[0].GetVolume() {
			l.do("ashlar backup delete " + b.GetRef().GetId() + " --yes")
		}
	}
}

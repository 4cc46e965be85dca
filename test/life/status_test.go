package life

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// backupLateMax is by how much the newest backed-up snapshot may be older than its interval in a healthy cluster: the grace
// and the delay of its alarm. The time that a job takes is part of that.
const backupLateMax = 15 * time.Minute

// overdueNoticeMax is how long the status may take to report a late backup. The delay of backup-overdue starts again after
// a failover, and when the repository is back.
const overdueNoticeMax = 6 * time.Minute

// lingerMax is how long the alarm about a daemon may outlast its outage.
const lingerMax = 10 * time.Second

// checkAlarms checks that each alarm is explained by a fault.
func (l *life) checkAlarms(status *metav1.ClusterStatusReply) {
	for _, a := range status.GetAlarms() {
		if !l.explains(a) {
			violated("status", "the alarm %s is false: %s", a.GetId(), a.GetText())
		}
	}
}

func recent(t time.Time) bool { return time.Since(t) < noticeMax }

// outageAlarms are the alarms that a tolerable outage explains, with the prefix of the daemon's name.
var outageAlarms = map[string]string{
	"copysets-degraded": "chunkserver-", "replicas-lagging": "chunkserver-", "move-waits": "chunkserver-", "chunkserver-unreached": "chunkserver-",
	"host-without-path": "gateway-", "metaserver-young": "meta-", "no-worker": "worker-",
}

// hadTrouble reports whether a daemon has a fault, or had one so recently that its alarm may linger.
func (l *life) hadTrouble(d *testcluster.Daemon) bool {
	return time.Since(l.troubled[d.Name]) < lingerMax
}

// calmMax is how long an alarm that is based on measurements may outlast its fault.
const calmMax = 2 * time.Minute

// hadDiskFault reports whether one of the daemons is a chunkserver whose disk has had a fault lately. last returns its time.
func (l *life) hadDiskFault(daemons []*testcluster.Daemon, last func(*disk) time.Time) bool {
	return slices.ContainsFunc(daemons, func(d *testcluster.Daemon) bool {
		s := l.chunkserver(d.Name)
		// A chunkserver that is down or cut off cannot report that its fault has ended.
		return s != nil && !last(l.diskOf(s)).IsZero() && (time.Since(last(l.diskOf(s))) < calmMax || l.hadTrouble(d))
	})
}

func (l *life) explains(a *metav1.Alarm) bool {
	daemons, lost := l.subjects(a)
	switch a.GetId() {
	case "chunkserver-down", "gateway-down", "machine-down":
		return lost || slices.ContainsFunc(daemons, l.hadTrouble) || recent(l.obscured)
	case "metaserver-down": // or cannot reach etcd
		return slices.ContainsFunc(daemons, l.hadTrouble) || recent(l.etcdTroubled)
	case "no-quorum", "volume-waits", "no-gateway":
		return recent(l.hampered) || recent(l.slowed) || recent(l.obscured) // an election takes several syncs
	case "disk-failed", "disk-slow": // a disk that does not respond counts as failed
		return lost || l.hadDiskFault(daemons, func(d *disk) time.Time { return d.faulty })
	case "disk-filling", "disk-nearly-full", "disk-full":
		return lost || l.hadDiskFault(daemons, func(d *disk) time.Time { return d.filled })
	case "etcd-slow", "etcd-member-down", "etcd-refuses":
		return time.Since(l.etcdTroubled) < calmMax
	case "system-disk-filling", "system-disk-full":
		_, filled := l.systemDisks[a.GetMachine()]
		return filled
	case "path-lost", "host-without-path": // a path that has timed out stays lost until the host logs in again
		if l.networkCut.After(l.settled) {
			return true
		}
	case "backup-damaged":
		if l.spoiled {
			return true
		}
	case "chunkserver-silent", "gateway-cut-off":
		return recent(l.networkCut) || slices.ContainsFunc(l.cluster.Daemons(), l.hadTrouble) || recent(l.etcdTroubled)
	}
	if l.disturbed || l.hampered.After(l.settled) {
		return true
	}
	if a.GetId() == "volume-lost-blocks" { // a rollback or a clone can bring back the losses of an earlier period
		return slices.ContainsFunc(l.seen.volumes, l.mayBeUnreadable)
	}
	prefix, ok := outageAlarms[a.GetId()]
	return ok && slices.ContainsFunc(l.cluster.Daemons(), func(d *testcluster.Daemon) bool {
		return strings.HasPrefix(d.Name, prefix) && l.hadTrouble(d)
	})
}

// mayBeUnreadable reports whether the model allows a volume to have lost blocks.
func (l *life) mayBeUnreadable(listed *metav1.Volume) bool {
	for _, stamps := range l.volumes[listed.GetId()].now() {
		if slices.Contains(stamps, unreadable) {
			return true
		}
	}
	return false
}

// subjects returns the daemons that an alarm is about, and reports whether it is about a disk that has been destroyed.
func (l *life) subjects(a *metav1.Alarm) (daemons []*testcluster.Daemon, lost bool) {
	for _, o := range a.GetObjects() {
		if o.GetKind() == "chunkserver" {
			id, _ := strconv.ParseUint(o.GetName(), 10, 64)
			d := l.diskWithID(id)
			if d == nil {
				lost = true
				continue
			}
			daemons = append(daemons, d.server.Daemon)
		}
		daemons = append(daemons, those(l.cluster.Daemons(), func(d *testcluster.Daemon) bool {
			return d.Name == o.GetName() || a.GetId() == "machine-down" && d.Machine.Name == o.GetName()
		})...)
	}
	return daemons, lost
}

// isTrulyHealthy checks a healthy status. It reports false if the status notices a problem in time.
func (l *life) isTrulyHealthy() bool {
	for began := time.Now(); ; time.Sleep(lookEvery) {
		if l.look() != nil || !l.seen.status.GetHealthy() {
			return false
		}
		waited := time.Since(began)
		limit := noticeMax
		err := cmp.Or(l.checkProbes(), l.checkRedundancy())
		if err == nil {
			limit = overdueNoticeMax
			err = l.checkBackupsAreOnTime()
		}
		if err == nil {
			return true
		}
		if waited > limit {
			violated("status", "the status has been healthy for %v, but %v\n%s", waited.Round(time.Second), err, l.describe())
		}
	}
}

// checkProbes writes to each volume.
func (l *life) checkProbes() error {
	for _, listed := range l.seen.volumes {
		if listed.GetState() == metav1.VolumeState_VOLUME_STATE_PREPARING || listed.GetState() == metav1.VolumeState_VOLUME_STATE_ROLLING_BACK {
			continue
		}
		block := int(l.writes) * 17 % blocksIn(listed.GetSize())
		if _, err := l.completeIO(l.volumes[listed.GetId()], "write", block, 1); err != nil {
			return fmt.Errorf("a write to volume %s fails: %w", listed.GetName(), err)
		}
	}
	return nil
}

// checkRedundancy checks that each copyset has enough voters on disks that really work, in different zones.
func (l *life) checkRedundancy() error {
	ctx, cancel := l.within(listMax)
	defer cancel()
	copysets, copysetsErr := l.cluster.Admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
	pools, poolsErr := l.cluster.Admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	if err := errors.Join(copysetsErr, poolsErr); err != nil {
		return err
	}
	replicas := map[string]int{}
	for _, p := range pools.GetPools() {
		replicas[p.GetName()] = int(p.GetReplicas())
	}
	l.replicas = slices.Min(slices.Collect(maps.Values(replicas)))
	for _, c := range copysets.GetCopysets() {
		zones := map[string]bool{}
		for _, p := range c.GetPeers() {
			d := l.diskWithID(p.GetChunkserver())
			if d != nil && p.GetRole() == metav1.PeerRole_PEER_ROLE_VOTER && l.diskOf(d.server) == d && d.server.Running() && !d.failed {
				zones[d.server.Config.Zone] = true
			}
		}
		if want := replicas[c.GetPool()]; len(zones) < want {
			return fmt.Errorf("copyset %d has working replicas in %d zones, not %d", c.GetId(), len(zones), want)
		}
	}
	return nil
}

func (l *life) checkBackupsAreOnTime() error {
	for id, s := range l.schedules {
		v := l.volumes[id]
		last := l.lastBackup(v)
		if last.Before(s.since) {
			last = s.since
		}
		if time.Since(last) > s.every+backupLateMax {
			return fmt.Errorf("volume %s has had no backup since %s, although it is due every %v", v.name(), clock(last), s.every)
		}
	}
	return nil
}

// lastBackup returns the time of the newest data that a backup of a volume has had.
func (l *life) lastBackup(v *volume) time.Time {
	last := int64(0)
	for key, b := range l.backups {
		if key.family == v.family() {
			last = max(last, b.listed.GetTakenUnixMs())
		}
	}
	return time.UnixMilli(last)
}

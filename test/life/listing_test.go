package life

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// listMax limits the calls of one listing.
const listMax = time.Second

// scanWait is how long the list of backups waits for a repository that has not been read since a metadata restore.
const scanWait = 2 * time.Second

// listing is what the cluster says about itself.
type listing struct {
	status *metav1.ClusterStatusReply
	// asked is the time of the call for the status.
	asked time.Time
	// volumes lacks those whose space is being freed, and deleting counts them.
	volumes, trash []*metav1.Volume
	deleting       int
	snapshots      []*metav1.Snapshot
	schedules      []*metav1.Schedule
	jobs           []*metav1.Job
	// copysets is empty unless the cluster has started with two replicas.
	copysets []*metav1.Copyset
	// group is the target of the host group, or nil.
	group *metav1.Target
	// backups are sorted by id.
	backups []*metav1.VolumeBackup
}

// look brings the test's knowledge up to date, and checks the finished I/O and the alarms. It returns an error if the
// cluster does not respond.
func (l *life) look() error {
	time.Sleep(tick)
	l.truth.update()
	l.recordIO()
	l.sampleDuringRecovery()
	registered := l.registeredDisks()
	all, err := l.list()
	if err == nil {
		l.correctTimes(&all)
		l.checkTimes(&l.seen, &all)
		l.seen = all
		l.learn(&all)
		l.learnSpace(&all)
		l.checkCatalog(&all)
		l.learnDescribed()
		l.tendHosts()
		l.identify(registered, all.status)
		l.learnVoters(&all)
		l.learnMembers(&all)
		l.checkTakeovers(&all)
		l.checkAlarms(all.status)
		checkIncidents(all.status)
	}
	l.checkIO()
	if err == nil {
		l.checkWaitsAreReported()
	}
	l.steerHosts()
	time.Sleep(tick)
	return err
}

func (l *life) list() (all listing, err error) {
	ctx, cancel := l.within(listMax)
	defer cancel()
	admin := l.cluster.Admin
	all.asked = time.Now()
	all.status, err = admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	if err != nil {
		return all, err
	}
	ctx, cancel = l.within(listMax + scanWait)
	defer cancel()
	volumes, volumesErr := admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	trash, trashErr := admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	snapshots, snapshotsErr := admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{})
	schedules, schedulesErr := admin.ListSchedules(ctx, &metav1.ListSchedulesRequest{})
	backups, backupsErr := admin.ListBackups(ctx, &metav1.ListBackupsRequest{})
	jobs, jobsErr := admin.ListJobs(ctx, &metav1.ListJobsRequest{})
	for _, v := range volumes.GetVolumes() {
		if v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING {
			all.deleting++
		} else {
			all.volumes = append(all.volumes, v)
		}
	}
	all.trash = trash.GetVolumes()
	all.snapshots = snapshots.GetSnapshots()
	all.schedules = schedules.GetSchedules()
	all.backups = backups.GetBackups()
	all.jobs = jobs.GetJobs()
	var groupErr, copysetsErr error
	all.copysets, copysetsErr = l.listCopysets(ctx)
	all.group, groupErr = l.listGroup(ctx)
	return all, errors.Join(volumesErr, trashErr, snapshotsErr, schedulesErr, backupsErr, jobsErr, groupErr, copysetsErr)
}

func (l *life) listCopysets(ctx context.Context) ([]*metav1.Copyset, error) {
	if l.cluster.Replicas() != 2 {
		return nil, nil
	}
	all, err := l.cluster.Admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
	return all.GetCopysets(), err
}

func (l *life) listGroup(ctx context.Context) (*metav1.Target, error) {
	if !l.group.created {
		return nil, nil
	}
	all, err := l.cluster.Admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	return first(all.GetTargets(), func(t *metav1.Target) bool { return t.GetIqn() == groupTarget }), err
}

// volume returns the volume with a name, or nil.
func (all *listing) volume(name string) *metav1.Volume {
	return first(all.volumes, func(v *metav1.Volume) bool { return v.GetName() == name })
}

// snapshot returns the snapshot VOLUME@NAME if it is ready, or nil.
func (all *listing) snapshot(name string) *metav1.Snapshot {
	return first(all.ready(), func(s *metav1.Snapshot) bool { return nameOf(s) == name })
}

// ready returns the snapshots that can be read.
func (all *listing) ready() []*metav1.Snapshot {
	return those(all.snapshots, func(s *metav1.Snapshot) bool {
		return s.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_READY && all.volume(s.GetVolume()).GetId() == s.GetVolumeId()
	})
}

func nameOf(s *metav1.Snapshot) string { return s.GetVolume() + "@" + s.GetName() }

// isRecovered reports whether a snapshot with this name was found after a metadata restore.
func isRecovered(name string) bool { return strings.HasPrefix(name, "recovered-") }

// those returns the elements that meet a condition.
func those[T any](all []T, ok func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return !ok(x) })
}

// first returns the first element that meets a condition, or nil.
func first[T any](all []*T, ok func(*T) bool) *T {
	n := slices.IndexFunc(all, ok)
	if n < 0 {
		return nil
	}
	return all[n]
}

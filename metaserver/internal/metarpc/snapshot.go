package metarpc

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// countWait bounds how long a call waits for the space of snapshots to be counted.
const countWait = 3 * time.Second

// CreateSnapshot implements metav1.AdminServer.
func (a *adminServer) CreateSnapshot(ctx context.Context, r *metav1.CreateSnapshotRequest) (*metav1.CreateSnapshotReply, error) {
	s := termOf(ctx).Catalog.Snapshots
	q := &snapshots.CreateRequest{Volumes: r.GetVolumes(), Name: r.GetName(), Call: requestOf(ctx)}
	taken, err := s.Create(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &metav1.CreateSnapshotReply{}
	for _, v := range taken {
		m := clusterview.Snapshot(v.Volume, v.Records[0], nil)
		for _, other := range taken {
			if other.Name != v.Name {
				m.Together = append(m.Together, other.Name)
			}
		}
		slices.Sort(m.Together)
		out.Snapshots = append(out.Snapshots, m)
	}
	return out, nil
}

// readyVersions returns the versions of a volume's ready snapshots.
func readyVersions(v snapshots.VolumeSnapshots) (out []snapshots.Version) {
	for _, r := range v.Records {
		if r.State == snapshots.Ready {
			out = append(out, snapshots.Version{Cut: r.Cut, Map: r.Map(v.Volume)})
		}
	}
	return out
}

// countSpace returns the space of a volume's snapshots, and the reason if the count is missing or stale.
func countSpace(ctx context.Context, counter *snapshots.SpaceCounter, v snapshots.VolumeSnapshots) (_ *snapshots.SpaceCount, uncounted string) {
	known := readyVersions(v)
	if len(known) == 0 {
		return nil, ""
	}
	ctx, cancel := context.WithTimeout(ctx, countWait)
	defer cancel()
	switch c, good := counter.Count(ctx, v.Map, known); {
	case good && c.Err != nil:
		return nil, c.Err.Error()
	case good:
		return &c, ""
	case c.Err != nil:
		return nil, "still counting: retry later"
	default:
		return &c, "still counting: retry later"
	}
}

// ListSnapshots implements metav1.AdminServer.
func (a *adminServer) ListSnapshots(ctx context.Context, r *metav1.ListSnapshotsRequest) (*metav1.ListSnapshotsReply, error) {
	all, err := termOf(ctx).Catalog.Snapshots.List(r.GetVolume())
	if err != nil {
		return nil, err
	}
	out := &metav1.ListSnapshotsReply{After: r.GetAfter()}
	var counted *snapshots.SpaceCount
	if r.GetVolume() != "" {
		counted, out.Uncounted = countSpace(ctx, termOf(ctx).Counter, all[0])
	}
	type entry struct {
		volume *snapshots.VolumeSnapshots
		record *snapshots.Record
	}
	var entries []entry
	for i := range all {
		if s := scopeOf(ctx); s != nil && !s.Covers(all[i].Name) {
			continue
		}
		for _, rec := range all[i].Records {
			entries = append(entries, entry{&all[i], rec})
		}
	}
	key := func(e entry) string { return fmt.Sprintf("%s %016x", e.volume.Name, e.record.Cut) }
	convert := each(func(e entry) *metav1.Snapshot { return clusterview.Snapshot(e.volume.Volume, e.record, counted) })
	out.Snapshots, out.Next, err = page(r, entries, key, convert)
	return out, err
}

// ShowSnapshot implements metav1.AdminServer.
func (a *adminServer) ShowSnapshot(ctx context.Context, r *metav1.ShowSnapshotRequest) (*metav1.Snapshot, error) {
	v, rec, together, err := termOf(ctx).Catalog.Snapshots.Show(r.GetVolume(), r.GetName())
	if err != nil {
		return nil, err
	}
	var counted *snapshots.SpaceCount
	if !r.GetNoSpace() {
		counted, _ = countSpace(ctx, termOf(ctx).Counter, v)
	}
	out := clusterview.Snapshot(v.Volume, rec, counted)
	if !r.GetNoSpace() {
		out.Lost = countLost(ctx, snapshots.Version{Cut: rec.Cut, Map: rec.Map(v.Volume)}, rec.Lost, out.GetLost())
	}
	out.Together, out.Clones = together, clusterview.Clones(termOf(ctx).Catalog.Volumes.List(nil), rec.Base())
	return out, nil
}

// DeleteSnapshot implements metav1.AdminServer.
func (a *adminServer) DeleteSnapshot(ctx context.Context, r *metav1.DeleteSnapshotRequest) (*metav1.DeleteSnapshotReply, error) {
	if r.GetUnrecorded() {
		return a.deleteUnrecorded(ctx, r)
	}
	remove := termOf(ctx).Catalog.Snapshots.Delete
	if r.GetForce() {
		remove = termOf(ctx).Catalog.Snapshots.ForceDelete
	}
	untold, err := remove(ctx, r.GetVolumes(), r.GetName())
	if alreadyApplied(ctx, err) {
		err = nil
	}
	return &metav1.DeleteSnapshotReply{PendingCopysets: layout.Numbers(untold)}, err
}

func (a *adminServer) deleteUnrecorded(ctx context.Context, r *metav1.DeleteSnapshotRequest) (*metav1.DeleteSnapshotReply, error) {
	if len(r.GetVolumes()) != 1 || r.GetVolumes()[0] == "" || r.GetName() != "" {
		return nil, apierr.New(apierr.Invalid, "unrecorded snapshots have no name, and are deleted for one volume at a time")
	}
	t := termOf(ctx)
	all, err := t.Catalog.Snapshots.List(r.GetVolumes()[0])
	if err != nil {
		return nil, err
	}
	recovered, err := t.Catalog.Snapshots.DeleteRecovered(ctx, all[0].Name)
	if err != nil {
		return nil, err
	}
	counted, good := t.Counter.Count(ctx, all[0].Map, nil) // a retry waits for the same count
	switch {
	case !good:
		return nil, ctx.Err()
	case counted.Err != nil:
		return nil, counted.Err
	}
	untold, err := t.Catalog.Snapshots.DeleteUnrecorded(ctx, all[0].Map.Volume, slices.Sorted(maps.Keys(counted.Space)))
	untold = slices.Compact(slices.Sorted(slices.Values(append(untold, recovered...))))
	if alreadyApplied(ctx, err) {
		err = nil
	}
	return &metav1.DeleteSnapshotReply{PendingCopysets: layout.Numbers(untold)}, err
}

// SetSchedule implements metav1.AdminServer.
func (a *adminServer) SetSchedule(ctx context.Context, r *metav1.SetScheduleRequest) (*metav1.ListSchedulesReply, error) {
	if r.GetSelector() != nil {
		return a.setDefaultSchedule(ctx, r)
	}
	s := termOf(ctx).Catalog.Snapshots.Schedules
	p := &snapshots.ScheduleRequest{
		Volumes: r.GetVolumes(), Every: time.Duration(min(r.GetEverySeconds(), math.MaxInt32)) * time.Second, Months: int(r.GetEveryMonths()),
		At: r.GetTimeOfDay(), Zone: r.GetTimeZone(), Keep: r.GetKeep(), Delete: r.GetDeleteSnapshots(),
		Repository: r.GetBackupRepository(), KeepBackups: r.GetKeepBackups(), NoBackups: r.GetNoBackups(),
	}
	expiring, expiringBackups, err := termOf(ctx).VolumeBackups.SetSchedule(ctx, p, r.GetDeleteBackups())
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	var first layout.VolumeID
	if len(p.Volumes) > 0 {
		if v, err := termOf(ctx).Catalog.Volumes.Find(p.Volumes[0]); err == nil {
			first = v.ID
		}
	}
	out := clusterview.Schedules(s.ListOf(first))
	unrelated := func(d backups.DefaultInfo) bool {
		return !slices.ContainsFunc(p.Volumes, func(name string) bool { return slices.Contains(d.Names, name) })
	}
	clusterview.AddDefaults(out, slices.DeleteFunc(termOf(ctx).VolumeBackups.ListDefaults(), unrelated))
	out.Expiring, out.ExpiringBackups = expiring, expiringBackups
	out.Notes = termOf(ctx).VolumeBackups.BlockedNotes(p.Volumes)
	return out, nil
}

// ListSchedules implements metav1.AdminServer.
func (a *adminServer) ListSchedules(ctx context.Context, r *metav1.ListSchedulesRequest) (*metav1.ListSchedulesReply, error) {
	t := termOf(ctx)
	if r.GetVolume() == "" {
		out := clusterview.Schedules(t.Catalog.Snapshots.Schedules.List())
		clusterview.AddDefaults(out, t.VolumeBackups.ListDefaults())
		return out, nil
	}
	v, err := t.Catalog.Volumes.Find(r.GetVolume())
	if err != nil {
		return nil, err
	}
	out := clusterview.Schedules(t.Catalog.Snapshots.Schedules.ListOf(v.ID))
	clusterview.AddDefaults(out, t.VolumeBackups.ListDefaults(v.ID))
	return out, nil
}

// Package snapshotrpc serves the calls of the service Admin that take, list, read and delete snapshots, and those about clones,
// rollbacks and imports.
package snapshotrpc

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sessions"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Term has the parts of the active metaserver that a call needs.
type Term struct {
	Namespace *catalog.Catalog
	Sessions  *sessions.SessionTable
	Replicas  *snapshots.Replicas
	Counter   *snapshots.SpaceCounter
	Audit     *metastore.Audit
	// Request names the call. Repeated tells whether an error only shows that an earlier attempt has made the change.
	Request  string
	Repeated func(error) bool
	// Picture returns the present state. Confirmed waits for the gateways to use it, and returns those without a confirmation.
	Picture   func() *clusterview.View
	Confirmed func() ([]string, error)
	// Leveled returns nil at the level that a feature needs. Below that level it raises it unless check refuses the call, and
	// returns an error in any case.
	Leveled func(l level.Level, feature string, check func() error) error
}

// Server serves the calls. It outlives terms.
type Server struct {
	// Term returns the term of a call.
	Term    func(context.Context) Term
	readers auditedReaders
}

// countWait bounds how long a call waits for the space of snapshots.
const countWait = 3 * time.Second

// CreateSnapshot implements metav1.AdminServer.
func (a *Server) CreateSnapshot(ctx context.Context, r *metav1.CreateSnapshotRequest) (*metav1.CreateSnapshotReply, error) {
	s, q := a.Term(ctx).Namespace.Snapshots, &snapshots.CreateRequest{Volumes: r.GetVolumes(), Name: r.GetName(), Call: a.Term(ctx).Request}
	if err := a.Term(ctx).Leveled(level.Snapshots, "snapshots", func() error { return s.Check(q) }); err != nil {
		return nil, err
	}
	taken, err := s.Create(ctx, q)
	if err != nil {
		return nil, err
	}
	out := &metav1.CreateSnapshotReply{}
	for _, v := range taken {
		m := clusterview.Snapshot(v.Volume, v.Records[0], nil)
		m.Together = slices.DeleteFunc(slices.Sorted(slices.Values(r.GetVolumes())), func(name string) bool { return name == v.Name })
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

// countSpace returns the space of a volume's snapshots, or the reason why it is absent or old.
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
		return nil, "the count goes on: ask again later"
	default:
		return &c, "the count goes on: ask again later"
	}
}

// ListSnapshots implements metav1.AdminServer.
func (a *Server) ListSnapshots(ctx context.Context, r *metav1.ListSnapshotsRequest) (*metav1.ListSnapshotsReply, error) {
	all, err := a.Term(ctx).Namespace.Snapshots.List(r.GetVolume())
	out := &metav1.ListSnapshotsReply{}
	for _, v := range all {
		var counted *snapshots.SpaceCount
		if r.GetVolume() != "" {
			counted, out.Uncounted = countSpace(ctx, a.Term(ctx).Counter, v)
		}
		for _, rec := range v.Records {
			out.Snapshots = append(out.Snapshots, clusterview.Snapshot(v.Volume, rec, counted))
		}
	}
	return out, err
}

// ShowSnapshot implements metav1.AdminServer.
func (a *Server) ShowSnapshot(ctx context.Context, r *metav1.ShowSnapshotRequest) (*metav1.Snapshot, error) {
	v, rec, together, err := a.Term(ctx).Namespace.Snapshots.Show(r.GetVolume(), r.GetName())
	if err != nil {
		return nil, err
	}
	var counted *snapshots.SpaceCount
	if !r.GetNoSpace() {
		counted, _ = countSpace(ctx, a.Term(ctx).Counter, v)
	}
	out := clusterview.Snapshot(v.Volume, rec, counted)
	out.Together, out.Clones = together, clusterview.Clones(a.Term(ctx).Namespace.View(), rec.Version())
	return out, nil
}

// DeleteSnapshot implements metav1.AdminServer.
func (a *Server) DeleteSnapshot(ctx context.Context, r *metav1.DeleteSnapshotRequest) (*metav1.DeleteSnapshotReply, error) {
	if r.GetUnrecorded() {
		return a.deleteUnrecorded(ctx, r)
	}
	remove := a.Term(ctx).Namespace.Snapshots.Delete
	if r.GetForce() {
		remove = a.Term(ctx).Namespace.Snapshots.ForceDelete
	}
	untold, err := remove(ctx, r.GetVolumes(), r.GetName())
	if a.Term(ctx).Repeated(err) {
		err = nil
	}
	return &metav1.DeleteSnapshotReply{PendingCopysets: layout.Numbers(untold)}, err
}

func (a *Server) deleteUnrecorded(ctx context.Context, r *metav1.DeleteSnapshotRequest) (*metav1.DeleteSnapshotReply, error) {
	if len(r.GetVolumes()) != 1 || r.GetVolumes()[0] == "" || r.GetName() != "" {
		return nil, apierr.New(apierr.Invalid, "versions without a record have no name, and are deleted for one volume at a time")
	}
	t := a.Term(ctx)
	all, err := t.Namespace.Snapshots.List(r.GetVolumes()[0])
	if err == nil {
		err = a.Term(ctx).Leveled(level.Snapshots, "snapshots", func() error { return nil })
	}
	if err != nil {
		return nil, err
	}
	recovered, err := t.Namespace.Snapshots.DeleteRecovered(ctx, all[0])
	if err != nil {
		return nil, err
	}
	counted, good := t.Counter.Count(ctx, all[0].Map, nil) // a repetition of the call waits for the same count
	switch {
	case !good:
		return nil, ctx.Err()
	case counted.Err != nil:
		return nil, counted.Err
	}
	untold, err := t.Namespace.Snapshots.DeleteUnrecorded(ctx, all[0].Map.Volume, slices.Sorted(maps.Keys(counted.Space)))
	untold = slices.Compact(slices.Sorted(slices.Values(append(untold, recovered...))))
	if a.Term(ctx).Repeated(err) {
		err = nil
	}
	return &metav1.DeleteSnapshotReply{PendingCopysets: layout.Numbers(untold)}, err
}

// SetSchedule implements metav1.AdminServer.
func (a *Server) SetSchedule(ctx context.Context, r *metav1.SetScheduleRequest) (*metav1.ListSchedulesReply, error) {
	s := a.Term(ctx).Namespace.Snapshots.Schedules
	p := &snapshots.ScheduleRequest{
		Volumes: r.GetVolumes(), Every: time.Duration(min(r.GetEverySeconds(), math.MaxInt32)) * time.Second, Months: int(r.GetEveryMonths()),
		At: r.GetTimeOfDay(), Zone: r.GetTimeZone(), Keep: r.GetKeep(), Delete: r.GetDeleteSnapshots(),
	}
	if p.Every != 0 || p.Months != 0 {
		if err := a.Term(ctx).Leveled(level.Snapshots, "snapshots", func() error { return s.Check(p) }); err != nil {
			return nil, err
		}
	}
	expiring, err := s.Set(ctx, p)
	if err != nil && !a.Term(ctx).Repeated(err) {
		return nil, err
	}
	others := func(c snapshots.ScheduleInfo) bool {
		return len(p.Volumes) == 0 || !slices.Contains(c.Names, p.Volumes[0])
	}
	out := clusterview.Schedules(slices.DeleteFunc(s.List(), others))
	out.Expiring = expiring
	return out, nil
}

// ListSchedules implements metav1.AdminServer.
func (a *Server) ListSchedules(ctx context.Context, _ *metav1.ListSchedulesRequest) (*metav1.ListSchedulesReply, error) {
	return clusterview.Schedules(a.Term(ctx).Namespace.Snapshots.Schedules.List()), nil
}

package metarpc

import (
	"context"
	"maps"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// versionOf returns the version of a snapshot.
func (a *adminServer) versionOf(ctx context.Context, volume, cut uint64) (snapshots.Version, error) {
	m, err := termOf(ctx).Catalog.Snapshots.Placed(layout.VolumeID(volume), cut)
	return snapshots.Version{Cut: cut, Map: m}, err
}

// DiffSnapshots implements metav1.AdminServer.
func (a *adminServer) DiffSnapshots(ctx context.Context, r *metav1.DiffSnapshotsRequest) (*metav1.DiffSnapshotsReply, error) {
	var from snapshots.Version
	to, err := a.versionOf(ctx, r.GetVolumeId(), r.GetTo())
	if err == nil && r.GetFrom() != 0 {
		from, err = a.versionOf(ctx, r.GetVolumeId(), r.GetFrom())
	}
	if err != nil {
		return nil, err
	}
	changes, next, err := termOf(ctx).Replicas.Diff(ctx, from, to, int64(r.GetOffset()))
	out := &metav1.DiffSnapshotsReply{Next: uint64(next)}
	for _, c := range changes {
		out.Changes = append(out.Changes, &metav1.Change{Offset: uint64(c.Offset), Length: uint64(c.Length), Data: c.Data, Lost: c.Lost})
	}
	return out, err
}

// ReadSnapshot implements metav1.AdminServer.
func (a *adminServer) ReadSnapshot(ctx context.Context, r *metav1.ReadSnapshotRequest) (*metav1.ReadSnapshotReply, error) {
	t := termOf(ctx)
	snapshot := layout.Base{Volume: layout.VolumeID(r.GetVolumeId()), Version: r.GetCut()}
	if r.GetRelease() {
		return &metav1.ReadSnapshotReply{}, t.Catalog.Snapshots.Holds.Release(ctx, snapshot, r.GetHold())
	}
	v, err := a.versionOf(ctx, r.GetVolumeId(), r.GetCut())
	if err == nil {
		err = a.readers.note(auditedReader{metastore.CallerOf(ctx), r.GetVolumeId(), r.GetCut()}, func() error { return t.Audit.Note(ctx) })
	}
	if err == nil {
		err = t.Catalog.Snapshots.Holds.Hold(ctx, snapshot, r.GetHold())
	}
	if err != nil || len(r.GetRanges()) == 0 {
		return &metav1.ReadSnapshotReply{}, err
	}
	var ranges []snapshots.Range
	for _, c := range r.GetRanges() {
		ranges = append(ranges, snapshots.Range{Offset: int64(c.GetOffset()), Length: int64(c.GetLength())})
	}
	data, crcs, err := t.Replicas.Read(ctx, v.Map, v.Cut, ranges)
	return &metav1.ReadSnapshotReply{Data: data, Crcs: crcs}, err
}

// auditedReaderTTL is how long one audit entry covers a caller's reads.
const auditedReaderTTL = time.Hour

// auditedReader is a caller that reads a snapshot.
type auditedReader struct {
	caller      string
	volume, cut uint64
}

// auditedReaders tracks the readers that have an audit entry. An export makes thousands of calls, but gets one entry.
type auditedReaders struct {
	// storing is held while an entry is stored, because an export starts with several concurrent calls. Known readers
	// do not wait for it.
	storing iolock.Mutex
	mu      sync.Mutex
	noted   map[auditedReader]time.Time
}

// note calls store to write an audit entry, unless r already has one.
func (rs *auditedReaders) note(r auditedReader, store func() error) error {
	if rs.known(r) {
		return nil
	}
	rs.storing.Lock()
	defer rs.storing.Unlock()
	if rs.known(r) {
		return nil
	}
	if err := store(); err != nil {
		return err
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.noted == nil {
		rs.noted = map[auditedReader]time.Time{}
	}
	rs.noted[r] = time.Now()
	return nil
}

func (rs *auditedReaders) known(r auditedReader) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	maps.DeleteFunc(rs.noted, func(_ auditedReader, at time.Time) bool { return time.Since(at) > auditedReaderTTL })
	_, ok := rs.noted[r]
	return ok
}

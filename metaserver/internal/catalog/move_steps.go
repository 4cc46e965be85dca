package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ErrMoveEnded means that a move is no longer running, or waits for a reconciliation.
var ErrMoveEnded = errors.New("the move has ended")

// MoveWaitError means that a move has to wait for other work on its volume, or for a gateway.
type MoveWaitError struct{ Why string }

func (e *MoveWaitError) Error() string { return e.Why }

// Moving is a running move at one instant.
type Moving struct {
	*VolumeRecord
	// From and To are the records of Move.From and Move.To, or nil.
	From, To *snapshots.Record
	// Deleted are those of Move.Versions that no longer have a record.
	Deleted []uint64
}

// Version returns a version of the old copy.
func (m *Moving) Version(r *snapshots.Record) snapshots.Version {
	return snapshots.Version{Cut: r.Cut, Map: r.Map(&snapshots.Volume{Map: m.layoutMap()})}
}

// Get returns a move, or ErrMoveEnded.
func (ms *Moves) Get(id layout.VolumeID) (*Moving, error) {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	return ms.get(id)
}

// get is Get for a caller that holds the turn or the lock.
func (ms *Moves) get(id layout.VolumeID) (*Moving, error) {
	v := ms.mu.running[id]
	if v == nil || v.reconciling() {
		return nil, ErrMoveEnded
	}
	s := ms.cat.Snapshots
	m := &Moving{VolumeRecord: v, From: s.Numbered(v.ID, v.Move.From), To: s.Numbered(v.ID, v.Move.To)}
	if m.From == nil && v.Move.From != 0 || m.To == nil && v.Move.To != 0 {
		return nil, fmt.Errorf("%w: a version that the move needs has no record", snapshots.ErrNoVersion)
	}
	m.Deleted = slices.DeleteFunc(slices.Clone(v.Move.Versions), func(n uint64) bool { return s.Numbered(v.ID, n) != nil })
	return m, nil
}

// Grant returns a new grant for writing the new copy of a volume.
func (ms *Moves) Grant(v *VolumeRecord) snapshots.Grant {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	return ms.cat.Clones.Imports.MoveGrant(v.ID, v.Access)
}

// change calls f with a move and a copy of its volume's record, and stores that copy.
func (ms *Moves) change(ctx context.Context, id layout.VolumeID, f func(x *metastore.Tx, now *Moving, next *VolumeRecord) error) error {
	return ms.cat.w.Update(ctx, func(x *metastore.Tx) error {
		now, err := ms.get(id)
		if err != nil {
			return err
		}
		next := *now.VolumeRecord
		if err := f(x, now, &next); err != nil {
			return err
		}
		x.Quiet = next.Copy == now.Copy && next.Move.Limit == now.Move.Limit
		ms.cat.Volumes.put(x, &next)
		return nil
	})
}

// Advance stores the progress that f makes to a move. f must not modify its slices in place.
func (ms *Moves) Advance(ctx context.Context, id layout.VolumeID, f func(*Move)) error {
	return ms.change(ctx, id, func(_ *metastore.Tx, _ *Moving, next *VolumeRecord) error {
		f(&next.Move)
		next.Move.Total = max(next.Move.Total, next.Move.Done)
		return nil
	})
}

// BeginStep sets Move.To to the next snapshot. After the last one, it adds a temporary version with a number no lower than
// least, which the caller has to take.
func (ms *Moves) BeginStep(ctx context.Context, id layout.VolumeID, least uint64) error {
	return ms.change(ctx, id, func(x *metastore.Tx, _ *Moving, next *VolumeRecord) error {
		to := ms.nextSnapshot(next)
		if to == nil {
			if err := ms.admit(next, OpMoveRound); err != nil {
				return err
			}
			to = ms.cat.Snapshots.AddTemporary(x, next.ID, least)
		}
		next.Move.To = to.Cut
		next.Move.Offset = 0
		return nil
	})
}

// nextSnapshot returns the oldest snapshot that a move has not copied, or nil.
func (ms *Moves) nextSnapshot(v *VolumeRecord) *snapshots.Record {
	for _, r := range ms.cat.Snapshots.Records(v.ID) {
		if r.State == snapshots.Ready && r.Cut > v.Move.From {
			return r
		}
	}
	return nil
}

// admit is Catalog.Admit, with the refusal as a *MoveWaitError.
func (ms *Moves) admit(v *VolumeRecord, op Operation) error {
	if err := ms.cat.Admit(v, op); err != nil {
		return &MoveWaitError{err.Error()}
	}
	return nil
}

// CheckSwitch returns an error if a move cannot switch to its copy now.
func (ms *Moves) CheckSwitch(id layout.VolumeID) error {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	m, err := ms.get(id)
	if err != nil {
		return err
	}
	return ms.checkSwitch(m)
}

func (ms *Moves) checkSwitch(m *Moving) error {
	switch {
	case ms.cat.Snapshots.Holds.Unheld(m.ID) != nil:
		return &MoveWaitError{"a backup or an export is reading a snapshot of the volume"}
	case ms.nextSnapshot(m.VolumeRecord) != nil || len(m.Deleted) > 0:
		return &MoveWaitError{"the snapshots of the volume have just changed"}
	case m.To != nil && (m.To.Size != m.Size || m.To.Ranges != len(m.Ranges)): // the version lacks what hosts write to the rest
		return &MoveWaitError{"the size of the volume has just changed"}
	case !ms.cat.Describer.describesMove(m.VolumeRecord):
		return &MoveWaitError{"the copysets have yet to store the layout of the new copy"}
	case slices.ContainsFunc(m.Move.Copysets, ms.cat.o.Salvaging):
		return &MoveWaitError{"a copyset is being salvaged"}
	}
	return ms.admit(m.VolumeRecord, OpMoveSwitch)
}

// Switch gives a volume its new copy, and deletes the old one. The caller has sealed the old copy at the version
// Move.To, and brought the new one to that content with the given access generation. bytes is what that has added to
// Move.Done.
func (ms *Moves) Switch(ctx context.Context, id layout.VolumeID, access layout.AccessGeneration, bytes uint64) error {
	return ms.change(ctx, id, func(x *metastore.Tx, now *Moving, next *VolumeRecord) error {
		if err := ms.checkSwitch(now); err != nil {
			return err
		}
		if now.Access != access {
			return &MoveWaitError{"the access rights to the volume have just changed"}
		}
		next.useCopy(id, now.Move.Pool, now.Target().Ranges)
		next.Clone.Replaced = snapshots.Replacement{Number: now.Move.To, Ranges: 1}
		next.Pending = nil
		next.Move.Done += bytes
		next.Move.Total = next.Move.Done
		ms.end(next, MoveDone, "")
		ms.cat.Volumes.Reselecting(x, now.VolumeRecord, next)
		ms.discard(x, now.Name+" (old copy)", now.Pool, now.CopyID(), now.copysets())
		return nil
	})
}

// useCopy gives a record another copy, which has no base and no operation in progress.
func (v *VolumeRecord) useCopy(id layout.VolumeID, pool string, ranges []layout.Range) {
	v.Copy = id
	v.Pool = pool
	v.Ranges = ranges
	v.RangeSnapshots = nil
	v.Clone = snapshots.CloneState{Rollbacks: v.Clone.Rollbacks, Before: v.Clone.Before, Request: v.Clone.Request}
}

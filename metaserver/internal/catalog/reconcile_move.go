package catalog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A volume may have moved since the restored backup, also more than once and to another pool. Two kinds of evidence lead
// to its copy:
//
//   - The seal of a copy names its successor, and outlasts its deletion.
//   - A copy names its volume soon after the switch (snapshots.MoveOwner). That is enough if the old pool is gone.

// sealedIn reports whether any copyset has sealed a copy.
func sealedIn(states snapshots.CopysetStates) bool {
	for _, in := range states {
		if in.Successor != 0 {
			return true
		}
	}
	return false
}

// deletedIn reports whether any copyset has deleted a copy.
func deletedIn(states snapshots.CopysetStates) bool {
	for _, in := range states {
		if in.Access == layout.DeletedAccess {
			return true
		}
	}
	return false
}

// successorOf returns the copy that has replaced another one, or 0. While all copysets are sealed, the successor has
// their content, so it counts even if the switch was never stored. The exception is a move that was canceled instead.
func (s *survey) successorOf(id layout.VolumeID) (next layout.VolumeID) {
	all := s.settled[id]
	for c, in := range s.inv[id] {
		if in.Successor != 0 && in.Access == layout.DeletedAccess {
			return in.Successor
		}
		all = all && in.Successor != 0 && s.all.errors[s.all.pools[c]] == nil
		next = max(next, in.Successor)
	}
	if !all || deletedIn(s.inv[next]) && !sealedIn(s.inv[next]) {
		return 0
	}
	return next
}

// settleSeals inspects the copysets of sealed copies again, after each has committed an entry. A release that an earlier
// metaserver has proposed is then visible.
func (rc *Reconciler) settleSeals(ctx context.Context, s *survey) {
	for _, id := range slices.Collect(maps.Keys(s.inv)) {
		if s.settled[id] || !sealedIn(s.inv[id]) || deletedIn(s.inv[id]) {
			continue
		}
		copysets := slices.Collect(maps.Keys(s.inv[id]))
		err := replicas.Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
			ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
			defer cancel()
			_, err := rc.cat.o.Raiser.RaiseAccess(ctx, copysets[i], id, 0)
			return err
		})
		s.settled[id] = err == nil && len(rc.cat.o.Replicas.Inspect(ctx, copysets, s.inv)) == 0
	}
}

// findOwners adds the volumes that the copies without a record name to s.latest. It asks about each copy only once.
func (rc *Reconciler) findOwners(ctx context.Context, s *survey) {
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(reconcileConcurrency)
	for id, states := range s.inv {
		rc.mu.RLock()
		known := rc.cat.Volumes.any(id) != nil || rc.cat.Snapshots.OwnerOf(id) != id
		rc.mu.RUnlock()
		mu.Lock()
		known = known || s.named[id]
		mu.Unlock()
		if known || deletedIn(states) {
			continue
		}
		g.Go(func() error {
			copysets := slices.Collect(maps.Keys(states))
			epochs, err := rc.readEpochs(ctx, id, copysets[:min(len(copysets), probeCopysets)], snapshots.MoveOwner)
			mu.Lock()
			defer mu.Unlock()
			s.named[id] = err == nil
			for _, epoch := range epochs {
				volume := layout.VolumeID(epoch - 1)
				s.latest[volume] = max(s.latest[volume], id)
			}
			return nil
		})
	}
	_ = g.Wait() // the next attempt asks again
}

// readEpochs returns the epoch of an initiator in those of a copy's copysets where it is above 1, the lowest.
func (rc *Reconciler) readEpochs(
	ctx context.Context, id layout.VolumeID, copysets []layout.CopysetID, initiator layout.InitiatorID,
) (map[layout.CopysetID]layout.Epoch, error) {
	var mu sync.Mutex
	out := map[layout.CopysetID]layout.Epoch{}
	err := replicas.Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, revokeTimeout)
		defer cancel()
		c := copysets[i]
		access, err := rc.cat.o.Raiser.RaiseAccess(ctx, c, id, 0)
		var epoch layout.Epoch
		if err == nil {
			epoch, err = rc.cat.o.Fences.RaiseEpoch(ctx, c, id, snapshots.Grant{Initiator: initiator, Epoch: 1, Access: access})
		}
		if err != nil {
			return fmt.Errorf("copyset %d is not responding, see ashlar copyset show %[1]d", c)
		}
		mu.Lock()
		defer mu.Unlock()
		if epoch > 1 {
			out[c] = epoch
		}
		return nil
	})
	return out, err
}

// copies returns the copies that a volume has had since its record was written, in order. The last is the current one.
func (s *survey) copies(v *VolumeRecord) []layout.VolumeID {
	out := []layout.VolumeID{v.CopyID()}
	for {
		last := out[len(out)-1]
		next := s.successorOf(last)
		if next == 0 {
			next = s.latest[v.ID]
		}
		if next <= last {
			return out
		}
		out = append(out, next)
	}
}

// follow changes the record under reconciliation to the volume's current copy. Only that copy's pool has to respond.
// The first range lists the copysets that the move has chosen; their order follows from the stored chunks later.
func (r *reconciliation) follow(ctx context.Context, s *survey) error {
	all := s.all
	copies := s.copies(r.old)
	id := copies[len(copies)-1]
	if sealedIn(s.inv[id]) && !deletedIn(s.inv[id]) && !s.settled[id] {
		return errors.New("a move has sealed it, and a copyset is not responding: see ashlar cluster status")
	}
	if len(copies) == 1 {
		return all.errors[r.old.Pool]
	}
	copysets := slices.Sorted(maps.Keys(s.inv[id]))
	if len(copysets) == 0 {
		return errors.New("it has moved to other copysets, and none of them has responded yet: see ashlar cluster status")
	}
	pool := all.pools[copysets[0]]
	if err := all.errors[pool]; err != nil {
		return err
	}
	if !deletedIn(s.inv[id]) {
		written, err := r.cat.Reconciler.readEpochs(ctx, id, copysets, snapshots.Mover)
		if err != nil {
			return err
		}
		if len(written) > 0 {
			copysets = slices.Sorted(maps.Keys(written))
		}
	}
	if r.old.Move.Running() && r.old.Move.ID == id {
		copysets = r.old.Move.Copysets
	}
	moved := *r.old
	moved.useCopy(id, pool, []layout.Range{{Chunks: r.old.chunks(), Copysets: copysets}})
	moved.Restore.Unsafe = true
	r.old = &moved
	r.replaced = copies[:len(copies)-1]
	return nil
}

// storeMove adds the deletion of the copies that the volume no longer uses to x, and ends the move in its record. The
// new copy of that move may have changed since the backup, so the move cannot continue.
func (r *reconciliation) storeMove(x *metastore.Tx, next *VolumeRecord) {
	ms := r.cat.Moves
	for _, id := range r.replaced {
		left := slices.DeleteFunc(slices.Sorted(maps.Keys(r.inv[id])), func(c layout.CopysetID) bool { return r.inv[id][c].Access == layout.DeletedAccess })
		if len(left) > 0 {
			ms.discard(x, next.Name+" (old copy)", next.Pool, id, left)
		}
	}
	switch id := next.Move.ID; {
	case !next.Move.Running() || r.old.Restore.Pending != Restored:
	case id == r.old.Copy || slices.Contains(r.replaced, id):
		ms.end(next, MoveDone, "")
	default:
		ms.abandon(x, next, MoveFailed, metadataRestored)
	}
	if len(r.replaced) == 0 {
		return
	}
	next.Copy = r.old.Copy
	next.Pool = r.old.Pool
	if next.Move.ID != next.Copy { // the record has an earlier move
		next.Move = Move{ID: next.Copy, State: MoveDone, Pool: next.Pool, EndedUnixMs: r.cat.o.Now().UnixMilli()}
	}
	if next.NeedsConfirmation == ConfirmDeleted { // only the old copy was
		next.NeedsConfirmation = r.cat.Volumes.movedReason(next)
	}
}

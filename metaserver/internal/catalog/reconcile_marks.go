package catalog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// mayBeMarked reports whether the copysets of a volume may have a mark that matters. A failback takes a snapshot before it
// stores its mark. The level of restored metadata does not rule a failback out, because the cluster may have reached a
// higher one since. That snapshot is then newer than all in the metadata. Chunkservers of all levels can report an epoch.
// The caller holds the lock.
func (rc *Reconciler) mayBeMarked(v *VolumeRecord, states snapshots.CopysetStates) bool {
	if rc.cat.o.Fences == nil {
		return false
	}
	var known, last uint64
	for _, r := range rc.cat.Snapshots.Records(v.ID) {
		if !r.Recovered && rc.cat.o.Store.Level() < level.Workers {
			known = max(known, r.Cut, v.Clone.Origin.Number)
		}
	}
	for _, in := range states {
		if in.Access == layout.DeletedAccess {
			return false
		}
		last = max(last, in.Last)
	}
	return v.Clone.Inbound.Kind != "" || last > known
}

// failbacks returns the volumes that are ordinary in restored metadata, but inbound according to a copyset. Hosts must not
// use them even until their reconciliation, which asks all copysets. It runs before access generations are raised, and
// raises none.
func (rc *Reconciler) failbacks(ctx context.Context, inv snapshots.Inventory) map[layout.VolumeID]bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	fenced := map[*VolumeRecord][]layout.CopysetID{}
	rc.mu.RLock()
	for v := range rc.cat.Volumes.all() {
		if v.Clone.Inbound.Kind != "" || !rc.mayBeMarked(v, inv[v.CopyID()]) {
			continue
		}
		for c, in := range inv[v.CopyID()] {
			if in.Access > v.Access && slices.Contains(v.copysets(), c) {
				fenced[v] = append(fenced[v], c)
			}
		}
	}
	rc.mu.RUnlock()
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(reconcileConcurrency)
	out := map[layout.VolumeID]bool{}
	for v, copysets := range fenced {
		id := v.CopyID()
		g.Go(func() (err error) {
			var m snapshots.Mark
			for _, c := range copysets { // one response is enough, because a failback marks all of them before it writes
				if m, err = snapshots.ExchangeMark(ctx, rc.cat.o.Fences, []layout.CopysetID{c}, id, inv[id][c].Access, snapshots.Mark{}); err == nil {
					break
				}
			}
			mu.Lock()
			defer mu.Unlock()
			out[v.ID] = err == nil && m.Number != 0 && !m.Complete
			return err
		})
	}
	_ = g.Wait() // the reconciliation asks again
	return out
}

// completeMarks returns the numbers of the complete marks of all volumes.
func (rc *Reconciler) completeMarks(ctx context.Context, inv snapshots.Inventory) (map[uint64]bool, error) {
	var volumes []*VolumeRecord
	rc.mu.RLock()
	for v := range rc.cat.Volumes.all() {
		states, surveyed := inv[v.CopyID()]
		if !v.Deleting && v.NeedsConfirmation != ConfirmDeleted && (!surveyed || rc.mayBeMarked(v, states)) {
			volumes = append(volumes, v)
		}
	}
	rc.mu.RUnlock()
	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(reconcileConcurrency)
	out := map[uint64]bool{}
	for _, v := range volumes {
		g.Go(func() error {
			copysets := slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Clone(v.copysets()), maps.Keys(inv[v.CopyID()])))))
			m, err := snapshots.ExchangeMark(ctx, rc.cat.o.Fences, copysets, v.CopyID(), v.Access, snapshots.Mark{})
			if err != nil {
				return fmt.Errorf("cannot tell whether it was promoted together with volume %q: %w", v.Name, err)
			}
			mu.Lock()
			defer mu.Unlock()
			out[m.Number] = out[m.Number] || m.Complete
			return nil
		})
	}
	return out, g.Wait()
}

// mark returns the volume's mark. If a promotion has completed that mark for another volume, it does so for this one.
func (r *reconciliation) mark(ctx context.Context, completeMarks func() (map[uint64]bool, error)) (snapshots.Mark, error) {
	exchange := func(m snapshots.Mark) (snapshots.Mark, error) {
		return snapshots.ExchangeMark(ctx, r.cat.o.Fences, slices.Collect(maps.Keys(r.states)), r.old.CopyID(), r.old.Access, m)
	}
	m, err := exchange(snapshots.Mark{})
	if err != nil || m.Complete || m.Number <= r.old.Clone.Inbound.Mark {
		return m, err
	}
	complete, err := completeMarks()
	if err != nil || !complete[m.Number] {
		return m, err
	}
	return exchange(snapshots.Mark{Number: m.Number, Complete: true})
}

// inbound corrects whether the volume is inbound.
func (r *reconciliation) inbound(ctx context.Context, completeMarks func() (map[uint64]bool, error)) error {
	r.cat.w.RLock()
	marked := r.cat.Reconciler.mayBeMarked(r.old, r.states)
	r.cat.w.RUnlock()
	if !marked {
		return nil
	}
	s := &r.next.Clone
	m, err := r.mark(ctx, completeMarks)
	switch {
	case err != nil || m.Number <= s.Inbound.Mark:
		return err
	case m.Complete && s.Inbound.Kind != "":
		s.Unseal()
		s.Rollbacks++
	case !m.Complete && s.Inbound.Kind == snapshots.InboundStandby:
		s.Inbound.Mark = m.Number
	case !m.Complete:
		s.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby, Mark: m.Number}
	}
	return nil
}

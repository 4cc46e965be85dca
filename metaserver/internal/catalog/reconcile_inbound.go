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
)

// mayBeFlagged reports whether the copysets of a volume may have an inbound flag that matters. A failback takes a snapshot
// before it stores its flag.
func (rc *Reconciler) mayBeFlagged(v *VolumeRecord, states snapshots.CopysetStates) bool {
	if rc.cat.o.Fences == nil {
		return false
	}

	var last uint64
	for _, in := range states {
		if in.Access == layout.DeletedAccess {
			return false
		}
		last = max(last, in.Last)
	}
	return v.Clone.Inbound.Kind != "" || last > 0
}

// failbacks returns the volumes that are ordinary in restored metadata, but inbound according to a copyset. Hosts must not
// use them even until their reconciliation, which asks all copysets. It runs before access generations are raised, and
// raises none.
func (rc *Reconciler) failbacks(ctx context.Context, inv snapshots.Inventory) map[layout.VolumeID]bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	// A failback begins with a fence, so only copysets with a higher access generation than the record are asked.
	fenced := map[*VolumeRecord][]layout.CopysetID{}
	rc.mu.RLock()
	for v := range rc.cat.Volumes.all() {
		if v.Clone.Inbound.Kind != "" || !rc.mayBeFlagged(v, inv[v.CopyID()]) {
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
			var flag snapshots.InboundFlag
			for _, c := range copysets { // one response is enough, because a failback flags all of them before it writes
				if flag, err = snapshots.ExchangeInboundFlag(ctx, rc.cat.o.Fences, []layout.CopysetID{c}, id, inv[id][c].Access, snapshots.InboundFlag{}); err == nil {
					break
				}
			}
			mu.Lock()
			defer mu.Unlock()
			out[v.ID] = err == nil && flag.Number != 0 && !flag.Complete
			return err
		})
	}
	_ = g.Wait() // the reconciliation asks again
	return out
}

// completeFlags returns the numbers of the complete flags of all volumes.
func (rc *Reconciler) completeFlags(ctx context.Context, inv snapshots.Inventory) (map[uint64]bool, error) {
	var volumes []*VolumeRecord
	rc.mu.RLock()
	for v := range rc.cat.Volumes.all() {
		states, surveyed := inv[v.CopyID()]
		exists := !v.Deleting && v.NeedsConfirmation != ConfirmDeleted
		if exists && (!surveyed || rc.mayBeFlagged(v, states)) {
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
			flag, err := snapshots.ExchangeInboundFlag(ctx, rc.cat.o.Fences, copysets, v.CopyID(), v.Access, snapshots.InboundFlag{})
			if err != nil {
				return fmt.Errorf("cannot tell whether it was promoted together with volume %q: %w", v.Name, err)
			}
			mu.Lock()
			defer mu.Unlock()
			out[flag.Number] = out[flag.Number] || flag.Complete
			return nil
		})
	}
	return out, g.Wait()
}

// flag returns the volume's flag. If a promotion has completed that flag for another volume, it does so for this one.
func (r *reconciliation) flag(ctx context.Context, completeFlags func() (map[uint64]bool, error)) (snapshots.InboundFlag, error) {
	exchange := func(flag snapshots.InboundFlag) (snapshots.InboundFlag, error) {
		return snapshots.ExchangeInboundFlag(ctx, r.cat.o.Fences, slices.Collect(maps.Keys(r.states)), r.old.CopyID(), r.old.Access, flag)
	}
	flag, err := exchange(snapshots.InboundFlag{})
	if err != nil || flag.Complete || flag.Number <= r.old.Clone.Inbound.FlagNumber {
		return flag, err
	}

	complete, err := completeFlags()
	if err != nil || !complete[flag.Number] {
		return flag, err
	}
	return exchange(snapshots.InboundFlag{Number: flag.Number, Complete: true})
}

// inbound corrects whether the volume is inbound.
func (r *reconciliation) inbound(ctx context.Context, completeFlags func() (map[uint64]bool, error)) error {
	r.cat.w.RLock()
	flagged := r.cat.Reconciler.mayBeFlagged(r.old, r.states)
	r.cat.w.RUnlock()
	if !flagged {
		return nil
	}

	s := &r.next.Clone
	flag, err := r.flag(ctx, completeFlags)
	switch {
	case err != nil || flag.Number <= s.Inbound.FlagNumber: // the record is not older than the flag
		return err
	case flag.Complete && s.Inbound.Kind != "": // its restore or promotion has finished since the backup
		s.EndInbound()
		s.Rollbacks++ // gateways notify the hosts that the content has changed
	case !flag.Complete && s.Inbound.Kind == snapshots.InboundStandby:
		s.Inbound.FlagNumber = flag.Number
	case !flag.Complete: // a failback has started since the backup
		s.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby, FlagNumber: flag.Number}
	}
	return nil
}

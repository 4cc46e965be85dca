package catalog

import (
	"cmp"
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// RecoverAfterRestore raises the next free ids to above, which must exceed every id that nodes may have seen since the
// backup. It also raises all access generations, so that copysets reject delayed requests and gateways ask for new
// epochs (layout.AccessGeneration.Era), and marks every volume for reconciliation (Reconciler). It must run before cat is
// shared, and is safe to retry.
func (cat *Catalog) RecoverAfterRestore(ctx context.Context, above uint64) error {
	err := cat.w.Update(ctx, func(x *metastore.Tx) error {
		ids := cat.ids.In(x)
		ids.Volume = max(ids.Volume, layout.VolumeID(above))
		ids.Initiator = max(ids.Initiator, layout.InitiatorID(above))
		cat.Attachments.recoverAfterRestore(x)
		cat.Snapshots.RaiseNextCut(x, above)
		return nil
	})
	if err != nil {
		return err
	}

	if err := cat.Targets.noteRestoredLists(ctx); err != nil {
		return err
	}

	// The copysets are asked before any access generation is raised, because a higher one there is the evidence.
	p := cat.Reconciler.probe(ctx)
	reasons := cat.Volumes.confirmReasons(ctx, p.inv)
	p.failbacks = cat.Reconciler.failbacks(ctx, p.inv)
	updated, err := cat.adoptProbed(ctx, p)
	if err != nil {
		return err
	}

	all := slices.SortedFunc(cat.Volumes.all(), func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	for len(all) > 0 {
		err := cat.w.Update(ctx, func(x *metastore.Tx) error {
			for ; len(all) > 0 && x.Len()+3 <= raiseBatch && x.Bytes() < metastore.BytesMax/2; all = all[1:] {
				v := all[0]
				if cat.Reconciler.takesOver(v) {
					cat.Volumes.forget(x, v.ID)
					x.Apply(func() { cat.revoker.forget(v.ID) })
					continue
				}
				next := cat.recoverVolume(v, above, p)
				next.Restore.Updated = updated[v.ID] || v.Restore.Hold && v.Restore.Updated
				next.NeedsConfirmation = cmp.Or(reasons[v.ID], next.NeedsConfirmation)
				cat.Volumes.put(x, next)
				if !next.Deleting {
					cat.Reservations.restore(x, next, above, currentDescription(v, p.inv))
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// adoptProbed adopts the descriptions that the probe has seen, and returns the volumes that differed. The oldest comes first,
// so that each contested name and LUN ends with the newest claim.
func (cat *Catalog) adoptProbed(ctx context.Context, p probe) (updated map[layout.VolumeID]bool, err error) {
	var descriptions []*Description
	for v := range cat.Volumes.all() {
		if found := newestDescription(p.inv[v.CopyID()]); found != nil && !v.Deleting && found.supersedes(v, v.restoredAccess()) {
			descriptions = append(descriptions, found)
		}
	}
	slices.SortFunc(descriptions, func(a, b *Description) int { return a.Stamp.Compare(b.Stamp) })

	updated = map[layout.VolumeID]bool{}
	for _, found := range descriptions {
		err := cat.w.Update(ctx, func(x *metastore.Tx) error {
			v := cat.Volumes.any(found.Volume.ID)
			if v == nil {
				return nil
			}
			updated[v.ID] = cat.differs(v, found)
			if updated[v.ID] || found.stampsLists() {
				a := &adoption{cat: cat, x: x, found: found, old: v}
				a.run(v.restoredAccess())
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return updated, nil
}

// recoverVolume returns the record of a volume after a restore, with an access generation of the new era. The caller holds
// the turn.
func (cat *Catalog) recoverVolume(old *VolumeRecord, above uint64, p probe) *VolumeRecord {
	v := old.raised()
	v.Access = max(v.Access, layout.AccessGeneration(above))
	v.Rights = v.Access
	if old.Deleting && !cat.Reconciler.mayBeRevived(old) {
		v.Access, v.Rights = old.Access, old.Access
		return v
	}

	if !old.Restore.Hold {
		v.Restore = Restore{Former: old.Restore.Former}
	}
	v.Restore.Access = old.restoredAccess()
	if old.Deleting {
		cat.Trash.takeBack(v)
	}
	if p.failbacks[v.ID] {
		v.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby}
	}
	v = cat.Reconciler.begin(v, above, p.safe[v.ID])
	if !v.reconciling() {
		return v
	}

	states := p.inv[v.CopyID()]
	found := newestDescription(states)
	if found != nil && !old.Deleting && found.supersedes(old, old.restoredAccess()) { // adoptProbed has seen it
		v.Stamps.Adopted, v.Stamps.WithoutLists = found.Stamp, found.stampsLists()
	}
	v.Restore.Enforced = old.enforcedInLostMetadata(states)
	if !v.Restore.Hold && !deletedIn(states) {
		cat.flagUnknownState(v, found, v.Restore.Enforced)
	}
	return v
}

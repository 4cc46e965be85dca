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

	// The copysets are asked before any access generation is raised, because a higher one there is the evidence.
	p := cat.Reconciler.probe(ctx)
	reasons := cat.Volumes.confirmReasons(ctx, p.inv)
	failbacks := cat.Reconciler.failbacks(ctx, p.inv)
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
				if failbacks[v.ID] && !next.Deleting {
					next.Clone.Inbound = snapshots.Inbound{Kind: snapshots.InboundStandby}
				}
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

// adoptProbed adopts the descriptions of the volumes that hosts will use immediately, and returns those that differed. The
// oldest comes first, so that each contested name and LUN ends with the newest claim.
func (cat *Catalog) adoptProbed(ctx context.Context, p probe) (updated map[layout.VolumeID]bool, err error) {
	var descriptions []*Description
	for v := range cat.Volumes.all() {
		if found := currentDescription(v, p.inv); found != nil && !v.Restore.Hold {
			descriptions = append(descriptions, found)
		}
	}
	slices.SortFunc(descriptions, func(a, b *Description) int { return a.Stamp.Compare(b.Stamp) })

	updated = map[layout.VolumeID]bool{}
	for _, found := range descriptions {
		err := cat.w.Update(ctx, func(x *metastore.Tx) error {
			v := cat.Volumes.any(found.Volume.ID)
			if v != nil && cat.differs(v, found) {
				updated[v.ID] = true
				a := &adoption{cat: cat, x: x, found: found, old: v}
				a.run(v.Access)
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

	// A volume that is still held from an earlier recovery has not been compared yet.
	if !old.Restore.Hold {
		v.Restore = Restore{Access: old.Access, Former: old.Restore.Former}
	}
	if old.Deleting {
		cat.Trash.takeBack(v)
	}
	v = cat.Reconciler.begin(v, above, p.safe[v.ID])
	if !v.reconciling() {
		return v
	}

	states := p.inv[v.CopyID()]
	found := newestDescription(states)
	if !old.Restore.Hold && found != nil && found.supersedes(old, old.Access) { // adoptProbed has seen it
		v.Stamps.Adopted = found.Stamp
	}
	v.Restore.Enforced = old.enforcedInLostMetadata(states)
	if v.Restore.Hold {
		// The new generation would hide what the other copysets know. They get it from the reconciliation.
		v.Pending = slices.DeleteFunc(v.Pending, func(c layout.CopysetID) bool { return p.failed[c] != nil })
	} else if !deletedIn(states) {
		cat.flagUnknownState(v, found, v.Restore.Enforced)
	}
	return v
}

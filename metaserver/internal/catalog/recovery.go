package catalog

import (
	"cmp"
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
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
	safe, inv := cat.Reconciler.safe(ctx)
	reasons := cat.Volumes.confirmReasons(ctx, inv)
	failbacks := cat.Reconciler.failbacks(ctx, inv)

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
				begun := cat.Reconciler.begin(v, above, safe[v.ID], failbacks[v.ID])
				cat.recoverVolume(x, begun, above, reasons[v.ID], currentDescription(v, inv))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (cat *Catalog) recoverVolume(x *metastore.Tx, old *VolumeRecord, above uint64, reason ConfirmReason, described *Description) {
	next := old.raised()
	next.Access = max(next.Access, layout.AccessGeneration(above))
	if old.Deleting {
		next.Access = old.Access
	}
	next.Rights = next.Access
	if reason != "" {
		next.NeedsConfirmation = reason
	}
	cat.Volumes.put(x, next)
	if !next.Deleting {
		cat.Reservations.restore(x, next, above, described)
	}
}

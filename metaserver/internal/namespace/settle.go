package namespace

import (
	"cmp"
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Settle raises the next free ids above all ids that nodes may have seen, because the records are older than the
// cluster. above is such a bound. It also raises all access generations. So copysets refuse delayed requests, and
// gateways ask for new epochs (layout.AccessGeneration.Era). Each volume is marked for its reconciliation (Restores).
// Settle runs before n is shared, and may be repeated.
func (n *Namespace) Settle(ctx context.Context, above uint64) error {
	err := n.w.Update(ctx, func(x *metastore.Tx) error {
		ids := n.ids.In(x)
		ids.Volume = max(ids.Volume, layout.VolumeID(above))
		ids.Initiator = max(ids.Initiator, layout.InitiatorID(above))
		n.Paths.Settle(x)
		n.Snapshots.Settle(x, above)
		return nil
	})
	if err != nil {
		return err
	}
	doubts := n.Volumes.doubts(ctx)
	safe := n.Restores.safe(ctx)
	all := slices.SortedFunc(n.Volumes.all(), func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
	for len(all) > 0 {
		err := n.w.Update(ctx, func(x *metastore.Tx) error {
			for ; len(all) > 0 && x.Len()+3 <= raiseBatch && x.Bytes() < metastore.BytesMax/2; all = all[1:] {
				n.settleVolume(x, n.Restores.begin(all[0], above, safe[all[0].ID]), above, doubts[all[0].ID])
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *Namespace) settleVolume(x *metastore.Tx, old *VolumeRecord, above uint64, doubt Doubt) {
	next := old.raised()
	if next.Access = max(next.Access, layout.AccessGeneration(above)); old.Deleting {
		next.Access = old.Access
	}
	next.Rights = next.Access
	if doubt != "" {
		next.Doubt = doubt
	}
	n.Volumes.put(x, next)
	if rec := n.Reservations.mu.records[old.ID]; rec != nil {
		state := rec.State
		state.Version = max(state.Version+1, above)
		n.Reservations.put(x, rec.with(old.ID, &state))
	}
}

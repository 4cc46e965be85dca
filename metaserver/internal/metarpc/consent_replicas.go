package metarpc

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// The checks in this file apply only to a request whose field "confirmed" is false. A caller that omits it cannot ask anybody.

func asksFirst(confirmed *bool) bool { return confirmed != nil && !*confirmed }

// checkMoveReplicas rejects the start of a move to a pool with fewer replicas.
func checkMoveReplicas(ctx context.Context, r *metav1.MoveVolumeRequest) error {
	t := termOf(ctx)
	v, _ := t.Catalog.Volumes.Find(r.GetName()) // v is nil after an error
	if v == nil || v.Move.Running() || r.GetDryRun() || !asksFirst(r.Confirmed) {
		return nil
	}
	from, _ := t.Topology.Pools.Get(v.Pool)
	to, exists := t.Topology.Pools.Get(r.GetPool())
	if !exists || to.Replicas >= from.Replicas {
		return nil
	}
	effect := "It then survives fewer failures"
	if to.Replicas == 1 {
		effect = "A single failed disk then loses its data permanently"
	}
	return apierr.Unconfirmed("volume %s has %d replicas in pool %s, and would have only %d in pool %s. %s",
		v.Name, from.Replicas, v.Pool, to.Replicas, r.GetPool(), effect)
}

// checkZones rejects raising the replica count of a pool above its zones. For a pool without disks, those of the cluster count.
func (a *adminServer) checkZones(ctx context.Context, pool string, replicas uint32, confirmed *bool) error {
	if !asksFirst(confirmed) || !slices.Contains([]uint32{2, 3, 5, 7}, replicas) {
		return nil
	}
	owner := "the cluster"
	var zones []string
	for _, p := range a.s.pools(ctx) {
		if p.GetName() == pool && replicas <= p.GetReplicas() {
			return nil
		}
		if p.GetName() == pool && len(p.GetZones()) > 0 {
			owner = "pool " + pool
			zones = p.GetZones()
			break
		}
		zones = append(zones, p.GetZones()...)
	}
	have := len(slices.Compact(slices.Sorted(slices.Values(zones))))
	if have == 0 || have >= int(replicas) {
		return nil
	}
	return apierr.Unconfirmed("%d replicas need %[1]d zones, and %s has working disks in only %s. Choose fewer replicas, or first add machines",
		replicas, owner, format.Counted(have, "zone"))
}

package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// inheritedWait bounds how long a call counts the data that a volume inherits.
const inheritedWait = 2 * time.Second

// MoveVolume implements metav1.AdminServer.
func (a *adminServer) MoveVolume(ctx context.Context, r *metav1.MoveVolumeRequest) (*metav1.MoveVolumeReply, error) {
	v, err := a.moveVolume(ctx, r)
	if alreadyApplied(ctx, err) {
		v, err = termOf(ctx).Catalog.Volumes.Find(r.GetName())
	}
	if err != nil {
		return nil, err
	}
	out := &metav1.MoveVolumeReply{VolumeId: uint64(v.ID), Move: clusterview.Move(&v.Move)}
	if !r.GetCancel() {
		out.ScheduleNote = termOf(ctx).VolumeBackups.MoveNote(v.Name, out.GetMove().GetPool())
	}
	return out, nil
}

func (a *adminServer) moveVolume(ctx context.Context, r *metav1.MoveVolumeRequest) (*catalog.VolumeRecord, error) {
	moves := termOf(ctx).Catalog.Moves
	if r.GetCancel() && !r.GetDryRun() {
		return moves.Cancel(ctx, r.GetName())
	}
	if err := checkMoveReplicas(ctx, r); err != nil {
		return nil, err
	}
	q := &catalog.MoveRequest{Name: r.GetName(), Pool: r.GetPool(), Inherited: countInherited(ctx, r.GetName()), DryRun: r.GetDryRun()}
	q.InUse = a.hostsNeedSpace(ctx, r.GetName())
	if !q.DryRun {
		q.Request = requestOf(ctx)
	}
	return moves.Start(ctx, q)
}

// hostsNeedSpace reports whether a volume has a nearly full disk, and hosts are logged in to it. It waits for new session
// reports, because the hosts may have just logged out.
func (a *adminServer) hostsNeedSpace(ctx context.Context, name string) bool {
	t := termOf(ctx)
	v, err := t.Catalog.Volumes.Find(name)
	if err != nil || !t.Catalog.Moves.SourceFull(v) {
		return false
	}

	p := a.s.viewOf(ctx, v.ID)
	hosts, _, _ := t.sessions.hostsOf(ctx, p.Cluster.Gateways, p.Catalog.Mapped[v.ID]) // the caller notices the end of ctx
	return len(hosts) > 0 || MoveGateways{Catalog: t.Catalog, Paths: t.Inventory.Paths}.InUse(v.ID)
}

// countInherited returns the bytes that a move copies from the bases of a volume or of its oldest snapshot. If they
// cannot be counted in time, it returns all the data of those bases.
func countInherited(ctx context.Context, name string) (bytes uint64) {
	t := termOf(ctx)
	v, err := t.Catalog.Volumes.Find(name)
	all, listErr := t.Catalog.Snapshots.List(name)
	if err != nil || listErr != nil || v.Move.Running() {
		return 0
	}
	bases := v.Clone.Origin.Bases
	var version snapshots.Version
	if len(bases) > 0 {
		version = v.Inherited()
	}
	for _, r := range all[0].Records {
		if r.State == snapshots.Ready && len(r.Bases) > 0 {
			bases = r.Bases
			version = snapshots.Version{Cut: r.Cut, Map: r.Map(all[0].Volume)}
			break
		}
	}
	if len(bases) == 0 {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, inheritedWait)
	defer cancel()
	counted, err := snapshots.CountInherited(ctx, t.Replicas, version, 0)
	for _, n := range counted {
		bytes += n
	}
	if err == nil {
		return bytes
	}
	seen := map[layout.VolumeID]bool{}
	for _, b := range bases {
		if !seen[b.Volume] {
			content, kept := t.Topology.Stored(b.Volume, version.Map.Copysets())
			bytes += content + kept
		}
		seen[b.Volume] = true
	}
	return min(bytes, uint64(version.Map.Size))
}

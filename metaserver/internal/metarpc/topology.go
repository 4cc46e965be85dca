package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func (a *adminServer) ListChunkservers(ctx context.Context, _ *metav1.ListChunkserversRequest) (*metav1.ListChunkserversReply, error) {
	out := &metav1.ListChunkserversReply{}
	for _, c := range termOf(ctx).Topology.View().Chunkservers {
		out.Chunkservers = append(out.Chunkservers, clusterview.Chunkserver(c))
	}
	for _, id := range termOf(ctx).Topology.Chunkservers.Removed() {
		out.Removed = append(out.Removed, uint64(id))
	}
	return out, nil
}

func (a *adminServer) ShowChunkserver(ctx context.Context, r *metav1.ShowChunkserverRequest) (*metav1.ShowChunkserverReply, error) {
	p := a.s.viewOf(ctx)
	c, ok := p.Servers[layout.ChunkserverID(r.GetId())]
	if !ok {
		return nil, apierr.New(apierr.NotFound, "there is no chunkserver %d: see ashlar chunkserver list", r.GetId())
	}
	out := &metav1.ShowChunkserverReply{Chunkserver: clusterview.Chunkserver(c)}
	t := termOf(ctx)
	if scrub := t.stats.lastScrubs()[c.ID]; scrub.GetUnrepairable() > 0 {
		out.Damaged = clusterview.DamagedRanges(scrub, t.Catalog.StoredCopies())
	}
	for _, cs := range p.Cluster.Copysets {
		if cs.Record.Holds(c.ID) {
			out.Copysets = append(out.Copysets, p.Copyset(cs))
		}
	}
	return out, nil
}

func (a *adminServer) DrainChunkserver(ctx context.Context, r *metav1.DrainChunkserverRequest) (*metav1.Chunkserver, error) {
	id := layout.ChunkserverID(r.GetId())
	o := topology.DrainOptions{Cancel: r.GetCancel(), IfPossible: r.GetIfPossible(), Remove: r.GetRemove(), IfDispensable: r.GetRemove()}
	o.KeepRemoval = true
	if o.Cancel && a.s.viewOf(ctx).Servers[id].BeingRemoved() { // it takes the right that the removal took
		o.KeepRemoval = authorize(ctx, a.s.o.Identity, termOf(ctx).Credentials, metav1.Admin_RemoveChunkserver_FullMethodName, nil) != nil
	}
	if err := termOf(ctx).Topology.Chunkservers.DrainWith(ctx, id, o); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return clusterview.Chunkserver(a.s.viewOf(ctx).Servers[id]), nil
}

func (a *adminServer) RemoveChunkserver(ctx context.Context, r *metav1.RemoveChunkserverRequest) (*metav1.RemoveChunkserverReply, error) {
	id := layout.ChunkserverID(r.GetId())
	if err := termOf(ctx).Topology.Chunkservers.Remove(ctx, id); err != nil && !alreadyApplied(ctx, err) {
		return nil, a.s.explainRemoval(ctx, id, err)
	}
	return &metav1.RemoveChunkserverReply{}, nil
}

func (a *adminServer) ListGateways(ctx context.Context, r *metav1.ListGatewaysRequest) (*metav1.ListGatewaysReply, error) {
	t := termOf(ctx)
	if r.GetSettled() {
		if _, err := t.Exports.await(ctx, t.Topology, time.Now().Add(confirmMax)); err != nil {
			return nil, err
		}
	}
	out := &metav1.ListGatewaysReply{}
	for _, g := range termOf(ctx).Topology.ViewOf().Gateways {
		out.Gateways = append(out.Gateways, clusterview.Gateway(g))
	}
	return out, nil
}

func (a *adminServer) RemoveGateway(ctx context.Context, r *metav1.RemoveGatewayRequest) (*metav1.RemoveGatewayReply, error) {
	if err := termOf(ctx).Topology.Gateways.Remove(ctx, r.GetName()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return &metav1.RemoveGatewayReply{}, nil
}

func (a *adminServer) ListCopysets(ctx context.Context, _ *metav1.ListCopysetsRequest) (*metav1.ListCopysetsReply, error) {
	p := a.s.viewOf(ctx)
	out := &metav1.ListCopysetsReply{}
	for _, c := range p.Cluster.Copysets {
		out.Copysets = append(out.Copysets, p.Copyset(c))
	}
	return out, nil
}

func (a *adminServer) ShowCopyset(ctx context.Context, r *metav1.ShowCopysetRequest) (*metav1.Copyset, error) {
	p := a.s.viewOf(ctx)
	for _, c := range p.Cluster.Copysets {
		if uint64(c.Record.ID) == r.GetId() {
			return p.Copyset(c), nil
		}
	}
	return nil, apierr.New(apierr.NotFound, "there is no copyset %d: see ashlar copyset list", r.GetId())
}

func (a *adminServer) ReplacePeer(ctx context.Context, r *metav1.ReplacePeerRequest) (*metav1.Copyset, error) {
	err := termOf(ctx).Topology.Copysets.ReplacePeer(ctx, layout.CopysetID(r.GetCopyset()), layout.PeerID(r.GetPeer()), layout.ChunkserverID(r.GetChunkserver()))
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return a.ShowCopyset(ctx, &metav1.ShowCopysetRequest{Id: r.GetCopyset()})
}

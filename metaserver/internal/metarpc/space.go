package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// forecastEvery is the interval at which the growth of pools is observed.
const forecastEvery = time.Minute

// ClusterSpace implements metav1.AdminServer.
func (a *adminServer) ClusterSpace(ctx context.Context, r *metav1.ClusterSpaceRequest) (*metav1.ClusterSpaceReply, error) {
	t := termOf(ctx)
	view := a.s.view(ctx)
	out := &metav1.ClusterSpaceReply{}
	usable := view.Usable(&t.forecasts)
	if len(usable) == 0 && len(view.Cluster.Chunkservers) > 0 {
		return nil, apierr.New(apierr.Precondition, "this metaserver has just become active, and not all disks have reported yet: retry in a few seconds")
	}
	ctx, cancel := context.WithTimeout(ctx, countWait)
	defer cancel()
	storedCopies := t.Catalog.StoredCopies()
	counter := &spaceCounter{ctx, t.Term, map[layout.VolumeID]*snapshots.SpaceCount{}}
	for _, u := range usable {
		if r.GetPool() == "" || r.GetPool() == u.GetPool() {
			out.Pools = append(out.Pools, view.PoolSpace(u, storedCopies, counter, t.History.Restored()))
		}
	}
	if len(out.GetPools()) == 0 && r.GetPool() != "" {
		return nil, apierr.New(apierr.NotFound, "there is no pool %q with chunkservers: see ashlar chunkserver list", r.GetPool())
	}
	return out, nil
}

// spaceCounter implements clusterview.SpaceCounter for one call.
type spaceCounter struct {
	ctx    context.Context
	t      *Term
	counts map[layout.VolumeID]*snapshots.SpaceCount
}

func (c *spaceCounter) Count(sc *catalog.StoredCopy) *snapshots.SpaceCount {
	if _, ok := c.counts[sc.ID]; !ok {
		c.counts[sc.ID] = c.t.Catalog.Count(c.ctx, sc)
	}
	return c.counts[sc.ID]
}

func (c *spaceCounter) Inherited(v *catalog.VolumeRecord) map[layout.CopysetID]uint64 {
	if !v.Clone.Origin.Base().Is() { // it is being cloned or rolled back
		return nil
	}
	bytes, _ := snapshots.CountInherited(c.ctx, c.t.Replicas, v.Inherited(), 0) // nil after an error
	return bytes
}

func (c *spaceCounter) Excess(more map[layout.CopysetID]uint64) placement.Shortage {
	return c.t.Topology.Excess(more)
}

// Forecast observes the growth of the pools until ctx is done.
func (t *Term) Forecast(ctx context.Context) error {
	step := func(context.Context) error {
		t.forecasts.Observe(clusterview.New(t.Topology.View(), t.Catalog.View(), 0), time.Now())
		return nil
	}
	return metastore.Loop{Every: forecastEvery, Step: step}.Run(ctx)
}

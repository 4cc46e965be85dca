package topology

import (
	"context"
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// balanceTable has one record: placement.Cluster.Balancing. Without it, a failover would end rebalancing anywhere below
// the spread at which it starts.
const balanceTable = "balance"

// provisionEvery is how long the provisioned sizes of the copysets are cached. They only break ties.
const provisionEvery = 10 * time.Second

// load reads the pools that are being rebalanced. It runs before p is shared.
func (p *planner) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, p.t.o.Store, balanceTable, func(_ string, v *map[string]bool) error {
		p.mu.balancing = *v
		return nil
	})
}

// keepBalancing stores the pools that are being rebalanced, if they have changed.
func (p *planner) keepBalancing(ctx context.Context, before, after map[string]bool) error {
	if maps.Equal(before, after) {
		return nil
	}
	err := p.t.w.Update(ctx, func(x *metastore.Tx) error {
		x.Put(balanceTable, "pools", after)
		x.Apply(func() { p.mu.balancing = after })
		return nil
	})
	if err != nil {
		return err
	}
	for pool := range after {
		if !before[pool] {
			p.t.o.Log.Info("rebalancing started", zap.String("pool", pool))
		}
	}
	for pool := range before {
		if !after[pool] {
			p.t.o.Log.Info("rebalancing ended", zap.String("pool", pool))
		}
	}
	return nil
}

// SetProvisioned sets the function that returns the size of the chunks in each copyset. It is called without the
// topology's lock, and its result is never modified.
func (t *Topology) SetProvisioned(f func() map[layout.CopysetID]uint64) {
	t.w.Lock()
	defer t.w.Unlock()
	t.planner.mu.provisioner = f
}

// provision refreshes the provisioned sizes if they are old, or a new disk is about to be filled.
func (p *planner) provision(now time.Time) {
	p.mu.RLock()
	f := p.mu.provisioner
	due := now.Sub(p.mu.provisionedAt) >= provisionEvery || p.settled(now) && !p.settled(p.mu.provisionedAt)
	p.mu.RUnlock()
	if f == nil || !due {
		return
	}
	sizes := f()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.provisioned, p.mu.provisionedAt = sizes, now
}

// size returns the space of one replica of a copyset, and whether that is an estimate. Until a leader reports it, a
// copyset counts as an average one of the disk where that is largest.
func (cs *Copysets) size(c *copyset) (bytes uint64, estimated bool) {
	if c.usage != nil || !c.made.IsZero() {
		return c.bytes, false
	}
	for _, p := range c.rec.Peers {
		if s := cs.t.Chunkservers.get(p.Chunkserver); s != nil && len(s.copysets) > 0 {
			bytes = max(bytes, s.used/uint64(len(s.copysets)))
		}
	}
	return bytes, true
}

// sum returns the bytes of a leader's report: current data, and what only snapshots and deleted bases hold.
func (r *CopysetReport) sum() (bytes uint64) {
	for _, n := range r.Usage {
		bytes += n
	}
	for _, k := range r.Kept {
		bytes += k.Bytes
	}
	return bytes
}

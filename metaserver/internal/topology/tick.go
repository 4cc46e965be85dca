package topology

import (
	"context"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// recordsMax bounds the records that one transaction of Tick changes. Two more keys hold the ids and a pool.
const recordsMax = metastore.BatchMax - 2

// tickEvery is the time between two runs of Tick.
const tickEvery = 100 * time.Millisecond

// Run calls Tick until ctx is done or the store becomes unusable, and returns that error. A change that etcd rejects,
// for example because it is full, is retried.
func (t *Topology) Run(ctx context.Context) error {
	return metastore.Loop{
		Every: tickEvery, Wake: t.kick, Step: t.Tick,
		Log: t.o.Log, Failure: "cannot store changes from heartbeats, retrying",
	}.Run(ctx)
}

// wake makes Run call Tick immediately.
func (t *Topology) wake() { wait.Signal(t.kick) }

// Tick applies the changes since the last call. It marks chunkservers without heartbeats as down, updates the records
// that are behind the reports, and starts replacements. Any error comes from the store.
func (t *Topology) Tick(ctx context.Context) error {
	t.ticking.Lock()
	defer t.ticking.Unlock()
	t.downs()
	if err := t.Salvages.learnLost(ctx); err != nil {
		return err
	}
	t.planner.look()
	if err := t.Pools.storeDerived(ctx); err != nil {
		return err
	}
	if err := t.Chunkservers.keepDirectories(ctx); err != nil {
		return err
	}
	if err := t.Gateways.removeReleased(ctx); err != nil {
		return err
	}
	if err := t.storeStatistics(ctx); metastore.Final(err) { // otherwise they are retried, and must not delay a repair
		return err
	}
	if err := t.Copysets.takeBack(ctx); err != nil {
		return err
	}
	if err := t.Copysets.recordFormer(ctx); err != nil {
		return err
	}
	if err := t.Copysets.advance(ctx); err != nil {
		return err
	}
	if !t.planner.due() {
		return nil
	}
	err := t.planner.run(ctx)
	t.measure()
	if err != nil {
		return err
	}
	if err := t.Chunkservers.advanceRemovals(ctx); err != nil {
		return err
	}
	if err := t.Chunkservers.removeDrained(ctx); err != nil {
		return err
	}
	return t.Chunkservers.storeLocations(ctx)
}

// downs marks chunkservers and gateways without recent heartbeats as down.
func (t *Topology) downs() {
	now := t.o.Now()
	t.w.Lock()
	changed := t.Chunkservers.downs(now)
	changed = t.Gateways.downs(now) || changed
	t.w.Unlock()
	if changed {
		t.o.Changed()
	}
}

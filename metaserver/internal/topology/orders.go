package topology

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// state returns the cluster as package placement sees it.
func (t *Topology) state() *placement.Cluster {
	c := &placement.Cluster{
		Servers: t.Chunkservers.states(), Pools: t.Pools.states(), Limits: t.o.Limits, Balancing: t.planner.mu.balancing,
	}
	placement.SetSuccessors(c.Servers, t.o.DownAfter)
	t.Chunkservers.clearSuccessors(c.Servers)
	c.Copysets = make([]*placement.CopysetState, 0, len(t.Copysets.mu.copysets))
	for _, cs := range t.Copysets.mu.copysets {
		c.Copysets = append(c.Copysets, t.Copysets.state(cs))
	}
	slices.SortFunc(c.Copysets, func(a, b *placement.CopysetState) int { return cmp.Compare(a.Record.ID, b.Record.ID) })
	placement.SetSpares(c)
	return c
}

// orders returns the orders for a chunkserver. If its disk has failed, it gets only orders that need no disk: it may
// still be a leader if the disk is merely unresponsive.
func (cs *Copysets) orders(s *server) []placement.Order {
	var out []placement.Order
	ids := make([]layout.CopysetID, 0, len(s.copysets))
	for id := range s.copysets {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids {
		transfer := cs.t.planner.transfer(id)
		c := cs.mu.copysets[id]
		st := cs.state(c)
		out = placement.Orders(placement.StopDisproved(out, st, s.rec.ID, &c.digests), st, s.rec.ID, transfer)
		if s.diskError != "" {
			out = slices.DeleteFunc(out, func(o placement.Order) bool {
				return o.Action != placement.ActionTransfer && o.Action != placement.ActionChange
			})
		}
		if len(out) >= ordersMax {
			return out
		}
	}
	return out
}

// ordersMax bounds the orders of one reply; the others come with the next reply.
const ordersMax = 256

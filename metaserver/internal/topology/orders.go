package topology

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/schedule"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// state returns the scheduler's view of the cluster.
func (t *Topology) state() *schedule.Cluster {
	c := &schedule.Cluster{Servers: t.Chunkservers.states()}
	schedule.SetSuccessors(c.Servers, t.o.DownAfter)
	c.Copysets = make([]*schedule.CopysetState, 0, len(t.Copysets.mu.copysets))
	for _, cs := range t.Copysets.mu.copysets {
		c.Copysets = append(c.Copysets, t.Copysets.state(cs))
	}
	slices.SortFunc(c.Copysets, func(a, b *schedule.CopysetState) int { return cmp.Compare(a.Record.ID, b.Record.ID) })
	return c
}

// orders returns the orders for a chunkserver. One whose disk has failed gets only orders that need no disk: it
// may still lead, if the disk only does not answer.
func (cs *Copysets) orders(s *server) []schedule.Order {
	var out []schedule.Order
	ids := make([]layout.CopysetID, 0, len(s.copysets))
	for id := range s.copysets {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids {
		transfer := cs.t.planner.transfer(id)
		c := cs.mu.copysets[id]
		st := cs.state(c)
		out = schedule.Orders(schedule.StopDisproved(out, st, s.rec.ID, &c.digests), st, s.rec.ID, transfer)
		if s.diskError != "" {
			out = slices.DeleteFunc(out, func(o schedule.Order) bool {
				return o.Action != schedule.ActionTransfer && o.Action != schedule.ActionChange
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

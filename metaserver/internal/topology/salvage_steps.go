package topology

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// SalvageBatch bounds the copysets of one step, which changes up to three records for each.
const SalvageBatch = (recordsMax - 1) / 3

// Choose stores the orders for up to SalvageBatch copysets whose survivors have confirmed the fence. It calls note with
// them before they are stored, and returns their number.
func (ss *Salvages) Choose(ctx context.Context, note func([]*placement.SalvageOrder)) (n int, err error) {
	err = ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		v := ss.view()
		if v.Run == nil || ss.t.young(ss.t.o.Now()) {
			return nil
		}
		cl := ss.t.state()
		load := map[layout.ChunkserverID]int{}
		for _, o := range v.Orders {
			load[o.Chunkserver]++
		}
		var chosen []*placement.SalvageOrder
		orders := map[layout.CopysetID]*placement.SalvageOrder{}
		for _, st := range cl.Copysets {
			if !v.Run.Has(st.Record.ID) || len(chosen) == SalvageBatch {
				continue
			}
			if o := ss.choose(x, &v, cl, st, load); o != nil {
				chosen = append(chosen, o)
				orders[o.Copyset] = o
				load[o.Chunkserver]++
			}
		}
		n = len(chosen)
		if n > 0 {
			ss.putOrders(x, orders)
			note(chosen)
		}
		return nil
	})
	return n, err
}

// choose returns a new order for a copyset and adds the copyset's record to x, or returns nil. The caller holds the
// lock.
func (ss *Salvages) choose(
	x *metastore.Tx, v *SalvageView, cl *placement.Cluster, st *placement.CopysetState, load map[layout.ChunkserverID]int,
) *placement.SalvageOrder {
	id := st.Record.ID
	r := v.Remains(cl, st)
	last := v.Orders[id]
	unfenced := func(s placement.Survivor) bool { return !ss.fenced(s.Chunkserver) }
	if !r.Ready() || last != nil && !v.Superseded(st, &r, last) || slices.ContainsFunc(r.Survivors, unfenced) {
		return nil
	}
	var on placement.Survivor
	var peer layout.PeerID
	if len(r.Survivors) > 0 {
		on = r.Survivors[0]
		peer = r.Survivors[0].Peer
	} else {
		on.Chunkserver = v.Destination(cl, st.Record.Pool, load)
		if on.Chunkserver == 0 || !slices.Contains(v.Run.Empty, id) {
			return nil
		}
		ids := ss.t.ids.In(x)
		peer = ids.Peer
		ids.Peer++
	}
	o, rec := v.Salvage(st, peer, on, last, v.Run.Number)
	ss.t.Copysets.put(x, rec)
	return o
}

// ClosedCopyset is a copyset that works again, but does not serve hosts yet.
type ClosedCopyset struct {
	ID layout.CopysetID
	// Number is that of its placement.SalvageOrder.
	Number uint64
}

// Progress returns the copysets that are closed, whether or not the salvage in progress has them, and those of the
// salvage that are open.
func (ss *Salvages) Progress() (closed []ClosedCopyset, open []layout.CopysetID) {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	var cl *placement.Cluster
	for id, c := range ss.t.Copysets.all() {
		leader := c.reports[c.leader]
		listed := ss.mu.rec.Run.Has(id)
		// A new leader that is still applying its log may not have reached the entry that opened the copyset.
		if leader == nil || !listed && (!leader.Closed || leader.Applied < leader.Commit) {
			continue
		}
		if cl == nil {
			cl = &placement.Cluster{Servers: ss.t.Chunkservers.states()}
		}
		switch {
		case !ss.t.Copysets.state(c).Salvaged(cl, ss.mu.orders[id]):
		case leader.Closed:
			closed = append(closed, ClosedCopyset{id, leader.Salvage})
		default:
			open = append(open, id)
		}
	}
	if run := ss.mu.rec.Run; run != nil { // a copyset may have been deleted with its pool
		open = append(open, slices.DeleteFunc(slices.Clone(run.Copysets), func(id layout.CopysetID) bool { return ss.t.Copysets.get(id) != nil })...)
	}
	slices.Sort(open)
	return closed, open
}

// Finish ends the salvage of up to SalvageBatch open copysets. They get their usual orders again.
func (ss *Salvages) Finish(ctx context.Context, ids []layout.CopysetID) error {
	defer ss.t.wake()
	return ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.finish(x, ids)
		return nil
	})
}

func (ss *Salvages) finish(x *metastore.Tx, ids []layout.CopysetID) {
	rec := ss.mu.rec
	if rec.Run == nil {
		return
	}
	orders := map[layout.CopysetID]*placement.SalvageOrder{}
	for _, id := range ids {
		orders[id] = nil
	}
	run := *rec.Run
	run.Copysets = slices.DeleteFunc(slices.Clone(run.Copysets), func(id layout.CopysetID) bool { return slices.Contains(ids, id) })
	rec.Run = &run
	if len(run.Copysets) == 0 {
		rec.Run = nil
	}
	ss.putOrders(x, orders)
	ss.put(x, rec)
	x.Apply(ss.t.planner.hurryLocked)
}

// SetFailure sets SalvageView.Failure.
func (ss *Salvages) SetFailure(text string) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.mu.failure = text
}

// retirement is the tombstone of a retired copyset. Any replica of it that is reported later is removed, unless the
// metadata was restored meanwhile.
type retirement struct {
	ID layout.CopysetID `json:"id"`
}

// Retired reports whether a copyset was retired.
func (ss *Salvages) Retired(id layout.CopysetID) bool {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	return ss.retired(id)
}

// retired is Retired for a caller that holds the lock. A copyset whose leader returns after a restore gets a record again
// and keeps its tombstone.
func (ss *Salvages) retired(id layout.CopysetID) bool {
	return ss.mu.retired[id] && ss.t.Copysets.get(id) == nil
}

// obsolete reports whether the replicas of a copyset are known to hold no volume. A tombstone from before a restore does
// not prove that: it may have been written before the metadata was found to be old. The caller holds the lock.
func (ss *Salvages) obsolete(id layout.CopysetID) bool {
	return ss.retired(id) && uint64(id) >= ss.t.o.RestoredBelow
}

// Abandoned returns the copysets for which placement.Loss.Abandoned holds, ascending.
func (ss *Salvages) Abandoned() (out []layout.CopysetID) {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	if ss.t.young(ss.t.o.Now()) || !ss.anyIncomplete() {
		return nil
	}
	cl := ss.t.state()
	v := ss.view()
	for _, st := range cl.Copysets {
		if v.Abandoned(cl, st) {
			out = append(out, st.Record.ID)
		}
	}
	return out
}

// anyIncomplete reports whether any copyset lacks a leader or has a member that does not work. It is much cheaper than
// building the cluster's state. The caller holds the lock.
func (ss *Salvages) anyIncomplete() bool {
	broken := func(p placement.Peer) bool {
		s := ss.t.Chunkservers.get(p.Chunkserver)
		return s == nil || !s.up || s.diskError != ""
	}
	for _, c := range ss.t.Copysets.all() {
		if c.leader == 0 || len(c.failing) > 0 || slices.ContainsFunc(c.rec.Peers, broken) {
			return true
		}
	}
	return false
}

// Retire deletes up to SalvageBatch copysets. The caller ensures that no volume uses them.
func (ss *Salvages) Retire(ctx context.Context, ids []layout.CopysetID) error {
	ss.t.ticking.Lock()
	defer ss.t.ticking.Unlock()
	defer ss.t.wake()
	return ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		for _, id := range ids {
			x.Delete(copysetTable, key(uint64(id)))
			x.Put(retiredTable, key(uint64(id)), retirement{id})
			x.Apply(func() { ss.drop(id) })
		}
		ss.finish(x, ids)
		return nil
	})
}

// drop removes a retired copyset from memory.
func (ss *Salvages) drop(id layout.CopysetID) {
	ss.mu.retired[id] = true
	cs := &ss.t.Copysets.mu
	delete(cs.copysets, id)
	delete(cs.dirty, id)
	delete(cs.found, id)
	ss.t.Chunkservers.forget(id)
	if m := &ss.t.planner.mu.move; m.copyset == id {
		m.copyset, m.to = 0, 0
	}
	ss.t.planner.hurryLocked()
}

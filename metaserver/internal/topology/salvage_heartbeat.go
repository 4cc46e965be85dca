package topology

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// LostReport is the part of a heartbeat about lost chunkservers.
type LostReport struct {
	// Known is the number of those in the last response that the chunkserver refuses, and Sum the sum of their ids.
	Known int
	Sum   uint64
	// Unlisted are the other chunkservers that it refuses.
	Unlisted []layout.ChunkserverID
}

// salvageHeard is what the last heartbeat of a chunkserver means for salvages.
type salvageHeard struct {
	// confirmed is the length of the list of lost chunkservers that the heartbeat confirmed. fenced is the same if the
	// heartbeat before confirmed it too: then the reports were certainly made after the lost peers were refused.
	confirmed, fenced int
	// strays are the reports about copysets whose records do not involve the chunkserver.
	strays map[layout.CopysetID]*placement.ReplicaReport
	// obsolete are the orders to remove the replicas of retired copysets.
	obsolete []placement.Order
}

// take applies a heartbeat, and removes the reports about obsolete replicas from it. The caller holds the lock.
func (ss *Salvages) take(s *server, b *Heartbeat) {
	h := &salvageHeard{strays: map[layout.CopysetID]*placement.ReplicaReport{}}
	var sum uint64
	for _, id := range ss.mu.rec.Lost {
		sum += uint64(id)
	}
	if b.Lost.Known == len(ss.mu.rec.Lost) && b.Lost.Sum == sum {
		h.confirmed = b.Lost.Known
	}
	if last := ss.mu.heard[b.ID]; last != nil {
		h.fenced = min(last.confirmed, h.confirmed)
	}
	ss.mu.heard[b.ID] = h
	if unlisted := slices.DeleteFunc(b.Lost.Unlisted, ss.lost); len(unlisted) > 0 && ss.t.o.RestoredBelow > 0 {
		ss.mu.unlisted = union(ss.mu.unlisted, unlisted)
		ss.t.wake()
	}
	b.Copysets = slices.DeleteFunc(b.Copysets, func(r CopysetReport) bool {
		if _, involved := s.copysets[r.Copyset]; involved {
			return false
		}
		if ss.obsolete(r.Copyset) {
			h.obsolete = append(h.obsolete, placement.Order{Copyset: r.Copyset, Action: placement.ActionRemove, Peer: r.Peer})
			return true
		}
		rep := r.ReplicaReport
		rep.Error = rep.Error[:min(len(rep.Error), errorMax)]
		h.strays[r.Copyset] = &rep
		return false
	})
}

// fenced reports whether the last reports of a chunkserver were made while it refused all lost chunkservers. The caller
// holds the lock.
func (ss *Salvages) fenced(id layout.ChunkserverID) bool {
	h := ss.mu.heard[id]
	return h != nil && h.fenced == len(ss.mu.rec.Lost)
}

// reply completes the response to a heartbeat. A copyset that is being salvaged gets no orders but that of the salvage,
// so no replica is removed until the chosen one has been opened. The caller holds the lock.
func (ss *Salvages) reply(s *server, a *HeartbeatReply) {
	run := ss.mu.rec.Run
	a.Lost = ss.mu.rec.Lost
	a.Orders = slices.DeleteFunc(a.Orders, func(o placement.Order) bool { return run.Has(o.Copyset) })
	if s.diskError != "" {
		return
	}
	obsolete := ss.mu.heard[s.rec.ID].obsolete
	a.Orders = append(a.Orders, obsolete[:min(len(obsolete), max(ordersMax-len(a.Orders), 0))]...)
	for id := range s.copysets {
		if !run.Has(id) {
			continue
		}
		a.Interval = min(a.Interval, beatBusy)
		o, rep := ss.mu.orders[id], ss.t.Copysets.get(id).reports[s.rec.ID]
		switch {
		case o == nil || o.Chunkserver != s.rec.ID || len(a.Orders)+len(a.Salvages) >= ordersMax:
		case rep != nil && rep.Peer != o.Peer && rep.LastIndex == 0 && rep.Error == "": // a joining peer that never got data
			a.Orders = append(a.Orders, placement.Order{Copyset: id, Action: placement.ActionRemove, Peer: rep.Peer})
		case rep == nil || rep.Salvage < o.Number:
			a.Salvages = append(a.Salvages, *o)
		}
	}
}

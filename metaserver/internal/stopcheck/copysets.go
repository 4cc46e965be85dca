package stopcheck

import (
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// copysets checks the quorum of each copyset that has or is getting a replica on the machines.
func (k *check) copysets() {
	var inherent, changing, stalled []string
	var order []fault
	affected := map[fault][]string{}
	for _, s := range k.Copysets {
		if !k.concerns(s) {
			continue
		}
		id := s.Record.ID.String()
		catchingUp := slices.ContainsFunc(s.CatchUps, func(u placement.CatchUp) bool { return !u.Stalled() }) // a move may wait for that
		if s.Stalled() && !catchingUp {
			stalled = append(stalled, id)
		} else if s.Record.Op != nil || s.Leader != nil && s.Leader.ConfVersion != s.Record.ConfVersion {
			changing = append(changing, id)
		}
		few, faults := k.copyset(s)
		if few {
			inherent = append(inherent, id)
		}
		for _, f := range faults {
			if affected[f] == nil {
				order = append(order, f)
			}
			if sets := affected[f]; len(sets) == 0 || sets[len(sets)-1] != id {
				affected[f] = append(sets, id)
			}
		}
	}
	if len(inherent) > 0 {
		k.out = append(k.out, Reason{
			ID: CopysetQuorum, Inherent: true,
			Text:   list("copyset", inherent) + " would stop serving I/O, because no majority of the replicas is on other machines.",
			Remedy: k.fewerOr(action.Format("Give the pool three replicas in three zones (%s).", action.PoolList)),
		})
	}
	for _, f := range order {
		k.add(CopysetQuorum, list("copyset", affected[f]), "stop serving I/O", f)
	}
	if len(stalled) > 0 {
		k.out = append(k.out, Reason{
			ID: CopysetChange, Text: list("copyset", stalled) + " might stop serving I/O, because the move of a replica has stalled.", Remedy: *stallRemedy,
		})
	}
	if len(changing) > 0 {
		k.out = append(k.out, Reason{
			ID: CopysetChange, Temporary: true, Text: list("copyset", changing) + " might stop serving I/O, because replicas are being moved.",
			Remedy: action.Remedy{action.Format("Wait until the rebuild, drain or rebalance has ended (%s).", action.Tasks)},
		})
	}
}

// concerns reports whether a copyset has or is getting a replica on the machines.
func (k *check) concerns(s *placement.CopysetState) bool {
	return slices.ContainsFunc(k.machinesOf(s), func(machine string) bool { return slices.Contains(k.machines, machine) })
}

// machinesOf returns the machines on which a copyset has or is getting a replica, each once.
func (c *Cluster) machinesOf(s *placement.CopysetState) []string {
	out := make([]string, 0, len(s.Record.Peers))
	add := func(id layout.ChunkserverID) {
		if machine := c.Chunkservers[id].Machine; id != 0 && !slices.Contains(out, machine) {
			out = append(out, machine)
		}
	}
	for _, p := range s.Record.Peers {
		add(p.Chunkserver)
	}
	if s.Record.Op != nil {
		add(s.Record.Op.NewChunkserver)
	}
	if s.Leader != nil {
		for _, m := range s.Leader.Members {
			add(m.Chunkserver)
		}
	}
	return out
}

// copyset reports whether too few of a copyset's voters are on other machines. If it would have no quorum, it also
// returns the faults of those voters.
func (k *check) copyset(s *placement.CopysetState) (few bool, faults []fault) {
	if k.needsTakeover(s) {
		return k.pair(s)
	}
	voters := 0
	var staying []placement.Peer
	for _, p := range s.Record.Peers {
		if p.Role != placement.Voter {
			continue
		}
		voters++
		if !k.stops(k.Chunkservers[p.Chunkserver]) {
			staying = append(staying, p)
		}
	}
	var working []placement.Peer
	for _, p := range staying {
		if f := k.replicaFault(s, p); f != (fault{}) {
			faults = append(faults, f)
		} else {
			working = append(working, p)
		}
	}
	few = len(staying) <= voters/2
	if few || len(working) <= voters/2 && len(faults) > 0 { // a missing leader would only be a consequence
		return few, faults
	}
	for _, p := range working {
		if f := k.progressFault(s, p, working); f != (fault{}) {
			faults = append(faults, f)
		}
	}
	if len(staying)-len(faults) > voters/2 {
		return false, nil
	}
	return few, faults
}

// replicaFault returns why a replica does not work.
func (k *check) replicaFault(s *placement.CopysetState, p placement.Peer) fault {
	d, known := k.Chunkservers[p.Chunkserver]
	if !known {
		return fault{cause: fmt.Sprintf("chunkserver %d is not in the metadata", p.Chunkserver), remedy: rebuildRemedy}
	}
	if f := k.fault(d); f != (fault{}) {
		return f
	}
	if r := s.Reports[p.Chunkserver]; r == nil || r.Peer != p.ID || r.Error != "" {
		return fault{cause: fmt.Sprintf("the replica on %s is missing or has failed", d.Name), remedy: rebuildRemedy, temporary: true}
	}
	return fault{}
}

// progressFault returns why a working replica may not be able to commit writes with the others.
func (k *check) progressFault(s *placement.CopysetState, p placement.Peer, others []placement.Peer) fault {
	if s.Leader == nil {
		return fault{"no leader has reported", waitRemedy, true, true}
	}
	if leader := k.Chunkservers[s.LeaderOn]; !k.recent(leader.Last) {
		return silent(leader)
	}
	for _, l := range k.Links.Pairs {
		if l.From.Chunkserver == p.Chunkserver && slices.ContainsFunc(others, func(o placement.Peer) bool { return o.Chunkserver == l.To }) {
			return fault{
				cause:  fmt.Sprintf("chunkserver %d cannot reach chunkserver %d", p.Chunkserver, l.To),
				remedy: networkRemedy,
			}
		}
	}
	behind := slices.ContainsFunc(k.Links.Behind[s.Record.ID], func(l placement.Lag) bool { return l.Chunkserver == p.Chunkserver })
	if behind || !s.Near(p.ID) {
		return catchUpFault(s, p)
	}
	// It takes seconds to recognize a catch-up, as after a failover.
	if s.Reports[p.Chunkserver].Applied < k.Links.Committed[s.Record.ID] {
		cause := fmt.Sprintf("the replica on chunkserver %d has not reported the latest writes yet", p.Chunkserver)
		return fault{cause: cause, remedy: waitRemedy, unknown: true, temporary: true}
	}
	return fault{}
}

// catchUpFault returns the fault of a working replica that lacks writes.
func catchUpFault(s *placement.CopysetState, p placement.Peer) fault {
	if u, ok := s.CatchUp(p.ID); ok && u.Stalled() {
		return fault{cause: fmt.Sprintf("the replica on chunkserver %d has stopped catching up", p.Chunkserver), remedy: stallRemedy}
	}
	return fault{cause: fmt.Sprintf("the replica on chunkserver %d is catching up", p.Chunkserver), remedy: catchUpRemedy, temporary: true}
}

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
	var inherent, changing []string
	var order []fault
	affected := map[fault][]string{}
	for _, s := range k.Copysets {
		if !k.concerns(s) {
			continue
		}
		id := s.Record.ID.String()
		if s.Record.Op != nil || s.Leader != nil && s.Leader.ConfVersion != s.Record.ConfVersion {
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
	if len(changing) > 0 {
		k.out = append(k.out, Reason{
			ID: CopysetChange, Temporary: true, Text: list("copyset", changing) + " might stop serving I/O, because replicas are being moved.",
			Remedy: action.Remedy{action.Format("Wait until the rebuild, drain or rebalance has ended (%s).", action.Tasks)},
		})
	}
}

// concerns reports whether a copyset has or is getting a replica on the machines.
func (k *check) concerns(s *placement.CopysetState) bool {
	on := func(id layout.ChunkserverID) bool { return id != 0 && k.stops(k.Chunkservers[id]) }
	recorded := slices.ContainsFunc(s.Record.Peers, func(p placement.Peer) bool { return on(p.Chunkserver) })
	arriving := s.Record.Op != nil && on(s.Record.Op.NewChunkserver)
	reported := s.Leader != nil && slices.ContainsFunc(s.Leader.Members, func(m placement.Member) bool { return on(m.Chunkserver) })
	return recorded || arriving || reported
}

// copyset reports whether too few of a copyset's voters are on other machines. If it would have no quorum, it also
// returns the faults of those voters.
func (k *check) copyset(s *placement.CopysetState) (few bool, faults []fault) {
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
		return fault{cause: fmt.Sprintf("the replica on chunkserver %d is catching up", p.Chunkserver), remedy: waitRemedy, temporary: true}
	}
	return fault{}
}

package stopcheck

import (
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// needsTakeover reports whether a copyset with two replicas has a voter on the machines.
func (k *check) needsTakeover(s *placement.CopysetState) bool {
	return s.Record.Pair != nil && slices.ContainsFunc(s.Record.Peers, func(p placement.Peer) bool {
		return p.Role == placement.Voter && k.stops(k.Chunkservers[p.Chunkserver])
	})
}

// pair is copyset for one that needs a takeover. That takes a current replica on another machine.
func (k *check) pair(s *placement.CopysetState) (few bool, faults []fault) {
	staying := slices.DeleteFunc(slices.Clone(s.Record.Peers), func(p placement.Peer) bool { return k.stops(k.Chunkservers[p.Chunkserver]) })
	switch {
	case len(staying) == 0 && len(s.Record.Peers) > 1:
		return true, nil
	case len(staying) == 0:
		return false, []fault{k.withOneCopy(fault{cause: "there is no second replica", remedy: rebuildRemedy, temporary: true})}
	case s.Diverged():
		return false, []fault{{cause: "the replicas have two histories", remedy: repairRemedy}}
	}
	for _, p := range staying {
		f := k.replicaFault(s, p)
		switch {
		case !s.Record.Pair.Has(p.ID):
			if f == (fault{}) {
				f = k.outdatedFault(s, p)
			}
			f = k.withOneCopy(f)
		case f == fault{} && !s.Dormant():
			f = k.progressFault(s, p, nil)
		}
		if f == (fault{}) {
			return false, nil
		}
		faults = append(faults, f)
	}
	return false, faults
}

// outdatedFault returns the fault of a working replica that is not current. It catches up only from another one that works.
func (k *check) outdatedFault(s *placement.CopysetState, p placement.Peer) fault {
	source := func(q placement.Peer) bool {
		return q.ID != p.ID && q.Role == placement.Voter && !k.Chunkservers[q.Chunkserver].Down
	}
	if slices.ContainsFunc(s.Record.Peers, source) {
		return catchUpFault(s, p)
	}
	return fault{cause: fmt.Sprintf("the replica on chunkserver %d is not current, and the other one is not working", p.Chunkserver), remedy: repairRemedy}
}

// withOneCopy adds to a fault since when the machines have had the only current replica of some copyset, if that is known.
func (k *check) withOneCopy(f fault) fault {
	if since := k.oneCopySince(); since != 0 {
		f.cause = fmt.Sprintf("there has been one copy since %s, and %s", time.UnixMilli(since).UTC().Format(time.RFC3339), f.cause)
	}
	return f
}

// findOneCopySince returns that time in Unix milliseconds, or 0. All faults name the same one, so that they form one reason.
func (k *check) findOneCopySince() (since int64) {
	for _, s := range k.Copysets {
		if two := s.Record.Pair; k.needsTakeover(s) && two.OneCopyUnixMs != 0 && (since == 0 || two.OneCopyUnixMs < since) {
			since = two.OneCopyUnixMs
		}
	}
	return since
}

package placement

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Replaceable checks that a peer can be replaced, and returns the chunkserver for the new peer: to, or the best one if
// to is 0.
func Replaceable(cl *Cluster, st *CopysetState, peer layout.PeerID, to layout.ChunkserverID) (layout.ChunkserverID, error) {
	id := st.Record.ID
	old, ok := st.Record.Peer(peer)
	if !ok || old.Role == Learner && !st.awaits(old) {
		return 0, apierr.New(apierr.NotFound, "copyset %d has no peer %d: see ashlar copyset show %d", id, peer, id)
	}
	if !st.Quorum(cl) {
		return 0, apierr.New(apierr.Precondition, "copyset %d has no quorum, so its membership cannot change: bring a majority of its "+
			"chunkservers back first", id)
	}
	var err error
	l := newLoads(cl)
	set := l.describe(st)
	if to != 0 {
		err = l.fits(set, old, to)
	} else if d := l.choose(set, old); d != nil {
		to = d.ID
	} else {
		err = errNoTarget
	}
	switch {
	case err != nil:
		return 0, apierr.New(apierr.Precondition, "cannot replace peer %d of copyset %d: %v", peer, id, err)
	case old.Chunkserver == to && !st.spare(peer):
		return 0, apierr.New(apierr.Precondition, "peer %d of copyset %d can only be replaced on its own chunkserver, which removes it first, but "+
			"the other replicas would have no quorum: bring them up first, or add a chunkserver in a free zone", peer, id)
	}
	return to, nil
}

// errNoTarget means that no chunkserver can take a peer.
var errNoTarget = errors.New("no chunkserver in a free zone can take the peer (it must be up, not draining, and have free space and a healthy disk that is not slow)")

// fits returns an error if chunkserver to cannot take over from peer old.
func (l *loads) fits(s *setLoad, old Peer, to layout.ChunkserverID) error {
	d := l.disks[to]
	switch {
	case d == nil:
		return fmt.Errorf("there is no chunkserver %d", to)
	case d.pool != s.pool:
		return fmt.Errorf("chunkserver %d is in pool %q, but the copyset is in %q", to, d.Pool, s.Record.Pool)
	case to == old.Chunkserver && s.fitsInPlace(d):
		return nil
	case to == old.Chunkserver || !d.healthy() || d.Maintenance:
		return fmt.Errorf("chunkserver %d cannot take the peer: it is down, draining or in maintenance, or its disk has failed or is slow", to)
	case s.Record.Holds(to):
		return fmt.Errorf("chunkserver %d already has a peer of the copyset", to)
	case s.needs(to, old.ID):
		return fmt.Errorf("chunkserver %d keeps its former replica of the copyset until all voters know of its removal", to)
	case s.keeps(to):
		return fmt.Errorf("chunkserver %d keeps its former replica of the copyset, which may have blocks that the others lack", to)
	case s.zones().taken(d.Zone, old.ID):
		return fmt.Errorf("another peer of the copyset is in zone %q", d.Zone)
	case !holds(d.free(s.fillLimit(old.ID)), s.CopysetState):
		return fmt.Errorf("the replica of %s would fill chunkserver %d to more than %d %%: choose another one",
			format.ExactSize(s.Taken()), to, s.fillLimit(old.ID))
	}
	return nil
}

package placement

import (
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Replaceable checks that a peer can be replaced, and returns the chunkserver for the new peer: to, or the best one if
// to is 0.
func Replaceable(cl *Cluster, st *CopysetState, peer layout.PeerID, to layout.ChunkserverID) (layout.ChunkserverID, error) {
	id := st.Record.ID
	old, ok := st.Record.Peer(peer)
	if !ok || old.Role == Learner {
		return 0, apierr.New(apierr.NotFound, "copyset %d has no peer %d: see ashlar copyset show %d", id, peer, id)
	}
	if !st.Quorum(cl) {
		return 0, apierr.New(apierr.Precondition, "copyset %d has no quorum, so its membership cannot change: bring a majority of its "+
			"chunkservers back first", id)
	}
	var err error
	if to == 0 {
		to, err = chooseChunkserver(cl, st, peer, true)
	} else {
		err = fits(cl, st, peer, to)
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

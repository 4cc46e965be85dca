package peernet

import (
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// Peer returns the address of another chunkserver and the state of the link to it; see stream.Config. The state is nil
// if the chunkserver is unknown or lost. The link to one that is no partner is down at first, so a client's next attempt succeeds.
func (n *Net) Peer(id layout.ChunkserverID) (address string, contact *stream.Contact) {
	p := n.reach(id)
	if p == nil {
		return "", nil
	}
	return p.address, &p.contact
}

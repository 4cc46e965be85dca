package cluster

import (
	"errors"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Copyset is a copyset with one chunk. History has the operations on that chunk.
type Copyset struct {
	ID      layout.CopysetID
	Chunk   layout.ChunkID
	Members map[layout.PeerID]layout.ChunkserverID // the founding peers
	// joined are the peers that came later, gone the removed ones of both.
	joined map[layout.PeerID]layout.ChunkserverID
	gone   map[layout.PeerID]bool
	// moves: planned changes of the membership remain. change is the replacement under way.
	moves  bool
	change *Replacement
	// version is that of the membership after the last completed order. ordered is the first version that no leader has
	// been ordered to replace.
	version, ordered uint64
	// salvaged: it has lost its quorum, and another Copyset with its id has taken its place.
	salvaged bool
	History  []*Operation
	// source is nil unless the chunk is being filled.
	source *source
}

// Peers lists the current and joining peers in order.
func (s *Copyset) Peers() []layout.PeerID {
	var all []layout.PeerID
	for _, m := range []map[layout.PeerID]layout.ChunkserverID{s.Members, s.joined} {
		for _, p := range SortedPeers(m) {
			if !s.gone[p] {
				all = append(all, p)
			}
		}
	}
	return all
}

// At returns the chunkserver of a peer.
func (s *Copyset) At(p layout.PeerID) layout.ChunkserverID {
	if cs, ok := s.Members[p]; ok {
		return cs
	}
	return s.joined[p]
}

// Where lists the chunkservers of the current and joining peers.
func (s *Copyset) Where() []layout.ChunkserverID {
	var at []layout.ChunkserverID
	for _, p := range s.Peers() {
		if cs := s.At(p); !slices.Contains(at, cs) {
			at = append(at, cs)
		}
	}
	return at
}

// SortedPeers lists peers in order.
func SortedPeers(m map[layout.PeerID]layout.ChunkserverID) []layout.PeerID {
	return slices.Sorted(maps.Keys(m))
}

// out reports whether the disk of a chunkserver has ended its part in a copyset.
func (n *Node) out(s *Copyset) bool {
	p := n.Process
	switch {
	case n.Lost != nil:
		return true
	case !n.Sick() || p == nil || p.Host == nil:
		return false
	case p.Host.Err() != nil || p.Store.Err() != nil:
		return true
	}
	g := p.Host.Group(s.ID)
	return g != nil && final(g.Report().Err)
}

// final reports whether a peer has stopped permanently. A peer that waits for free space or for a good copy of a block
// resumes later. A peer that waits for a result that no peer remembers (ErrAhead) does not.
func final(err error) bool {
	waits := errors.Is(err, blockstore.ErrNoSpace) || errors.As(err, new(*blockstore.ChecksumError)) && !errors.Is(err, apply.ErrAhead)
	return err != nil && !waits
}

// CompareReplicas asks the leader of a copyset, if it has one, for digests.
func (cl *Cluster) CompareReplicas(s *Copyset) {
	lead, _, _, _ := cl.Trio(s)
	if lead == nil {
		return
	}
	p := lead.Process
	cl.Spawn(p, "compare", func() {
		if g := p.Host.Group(s.ID); g != nil {
			r := p.ProposeOnce(g, &copyset.Command{Op: copyset.OpDigest})
			cl.Say("chunkserver %d: copyset %d is compared: status %d", lead.ID, s.ID, r.Status)
		}
	})
}

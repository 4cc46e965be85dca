package checker

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Current checks that each listed replica has the last entry that any replica has applied, and so every acknowledged write. It
// is called after each step. A chunkserver that is down is checked when it has started.
func (k *Checker) Current() {
	s := k.Pair.Set
	for _, n := range k.Nodes {
		if index, term := applied(n, s); index > k.newest.index {
			k.newest = committed{index: index, term: term}
		}
	}

	for _, a := range k.Pair.Active {
		if a.Record == nil {
			continue
		}
		for _, peer := range a.Record.Current {
			n := k.Nodes[s.At(peer)-1]
			refused := n.Revision > a.Revision || n == k.Older // it would refuse this metaserver, or be refused
			if !refused && k.lacksNewest(n, peer) {
				k.Find("metaserver %d lists peer %d, which lacks entry %d of term %d", a.Revision, peer, k.newest.index, k.newest.term)
			}
		}
	}
}

// applied returns the last entry that a chunkserver has applied, or zeros.
func applied(n *cluster.Node, s *cluster.Copyset) (index, term uint64) {
	if n.Process == nil || n.Process.Host == nil || n.Process.Host.Group(s.ID) == nil {
		return 0, 0
	}
	cs, err := n.Process.Store.Copyset(s.ID)
	if err != nil {
		return 0, 0
	}
	return cs.Applied()
}

// lacksNewest reports whether a running peer has the newest applied entry neither in its data nor in its log. A peer that
// reports an error is not chosen as a survivor.
func (k *Checker) lacksNewest(n *cluster.Node, peer layout.PeerID) bool {
	s := k.Pair.Set
	index, term := applied(n, s)
	if index == 0 || (committed{index: index, term: term}) == k.newest {
		return false
	}
	if log, ok := n.Process.Log.Group(s.ID); ok {
		if term, err := log.Term(k.newest.index); err == nil && term == k.newest.term {
			return false
		}
	}
	r := n.Process.Host.Group(s.ID).Report()
	return r.Peer == peer && r.Err == nil
}

// alone powers one of the two listed replicas off. The other must then accept a write, and serve everything.
func (k *Checker) alone() {
	if k.Finding != nil {
		return
	}
	if !k.Until(k.Now+progressMax, k.Pair.Stable) {
		k.Find("no list of two within %v after the last fault", progressMax)
		return
	}
	k.Pair.Current()[k.Dice.IntN(2)].PowerOff()

	done := false
	k.Spawn(nil, "alone", func() {
		k.Clients[0].One(k.Pair.Set, &cluster.Operation{Kind: copyset.OpWrite, N: 1})
		done = true
	})
	if !k.Until(k.Now+progressMax, func() bool { return done }) || !k.last(k.Clients[0]) {
		k.Find("a listed replica does not serve alone within %v", progressMax)
	}
}

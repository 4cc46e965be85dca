package checker

import (
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/digest"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// digestMax is the longest delay before the digest of a frozen replica is computed. The replica goes on meanwhile.
const digestMax = 500 * time.Millisecond

// moment is an applied index of a copyset.
type moment struct {
	copyset layout.CopysetID
	index   uint64
	// salvages tells the log after a salvage from that of the lost peers, which may continue.
	salvages uint64
}

// Digest computes the digest of a replica that has applied a digest entry, and compares it with those of the other
// replicas at the same index. Digests must always be equal, even if disks damage blocks.
func (k *Checker) Digest(p *cluster.Process, id layout.CopysetID, peer layout.PeerID, im *blockstore.Image) {
	k.Spawn(p, "digest", func() {
		defer im.Close()
		k.Sleep(k.Within(digestMax))
		d, err := digest.Compute(k.Ctx, id, peer, im)
		if err != nil {
			if !p.Node.Sick() {
				k.Find("chunkserver %d: digest of copyset %d: %v", p.Node.ID, id, err)
			}
			return
		}
		k.Stats.Digests++
		_, term := im.Applied()
		at := moment{id, d.Index, term / cluster.SalvageTerm}
		if k.digests[at] == nil {
			k.digests[at] = map[layout.PeerID]*digest.Result{}
		}
		k.digests[at][peer] = d
		k.Say("chunkserver %d: copyset %d at %d: %x, %d blocks", p.Node.ID, id, d.Index, d.Sum, d.Blocks)
		for _, p := range slices.Sorted(maps.Keys(k.digests[at])) {
			if o := k.digests[at][p]; o.Sum != d.Sum {
				k.Find("the replicas of copyset %d differ at index %d: peers %d and %d, by their digests", id, d.Index, p, peer)
			}
		}
	})
}

// compared waits until all replicas have given a digest of one index.
func (k *Checker) compared(s *cluster.Copyset) {
	const again = 5 * time.Second
	asked := k.Now - again
	done := k.Until(k.Now+progressMax, func() bool {
		if k.Now-asked >= again {
			asked = k.Now
			k.CompareReplicas(s)
		}
		for _, p := range k.Replicas(s) {
			if p == nil || p.Host == nil || p.Host.Group(s.ID) == nil {
				return false
			}
		}
		for at, ds := range k.digests {
			n := 0
			for _, p := range k.Replicas(s) {
				if ds[p.Host.Group(s.ID).Peer()] != nil {
					n++
				}
			}
			if at.copyset == s.ID && n == len(k.Replicas(s)) {
				return true
			}
		}
		return false
	})
	if !done && k.Finding == nil {
		k.Find("the replicas of copyset %d have no digest of one index within %v", s.ID, progressMax)
	}
}

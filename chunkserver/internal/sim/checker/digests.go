package checker

import (
	"hash/crc32"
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

// sums are the digest of a replica, and a checksum of its current data. That is 0 in runs with faulty disks.
type sums struct {
	digest digest.Sum
	data   uint32
}

// readImage is an image whose blocks are read for its digest. A digest has only their CRC32C, which different data can share, so
// sum uses another polynomial.
type readImage struct {
	*blockstore.Image
	sum uint32
}

// NextSums implements digest.Content.
func (im *readImage) NextSums() (blockstore.BlockRun, error) {
	run, err := im.NextRun()
	im.sum = crc32.Update(im.sum, crc32.IEEETable, run.Data)
	return run, err
}

// Digest computes the digest of a replica that has applied a digest entry, and compares it with those of the other
// replicas at the same index. Digests must always be equal, even if disks damage blocks.
func (k *Checker) Digest(p *cluster.Process, id layout.CopysetID, peer layout.PeerID, im *blockstore.Image) {
	k.Spawn(p, "digest", func() {
		defer im.Close()
		k.Sleep(k.Within(digestMax))
		read := &readImage{Image: im}
		content := digest.Content(read)
		if k.Plan.Damages() || k.Plan.Damaged {
			content = im
		}
		d, err := digest.Compute(k.Ctx, id, peer, content)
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
			k.digests[at] = map[layout.PeerID]sums{}
		}
		k.digests[at][peer] = sums{digest: d.Sum, data: read.sum}
		k.Say("chunkserver %d: copyset %d at %d: %x, %d blocks", p.Node.ID, id, d.Index, d.Sum, d.Blocks)
		for _, p := range slices.Sorted(maps.Keys(k.digests[at])) {
			switch o := k.digests[at][p]; {
			case o.digest != d.Sum:
				k.Find("the replicas of copyset %d differ at index %d: peers %d and %d, by their digests", id, d.Index, p, peer)
			case o.data != read.sum:
				k.Find("the replicas of copyset %d differ at index %d: peers %d and %d, by their data", id, d.Index, p, peer)
			}
		}
	})
}

// compared waits until all replicas have given a digest of one index, after all that they have applied so far.
func (k *Checker) compared(s *cluster.Copyset) {
	const again = 5 * time.Second
	asked := k.Now - again
	applied := uint64(0)
	for _, p := range k.Replicas(s) {
		if p != nil && p.Host != nil && p.Host.Group(s.ID) != nil {
			applied = max(applied, p.Host.Group(s.ID).Applied())
		}
	}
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
				if _, ok := ds[p.Host.Group(s.ID).Peer()]; ok {
					n++
				}
			}
			if at.copyset == s.ID && at.index > applied && n == len(k.Replicas(s)) {
				return true
			}
		}
		return false
	})
	if !done && k.Finding == nil {
		k.Find("the replicas of copyset %d have no digest of one index within %v", s.ID, progressMax)
	}
}

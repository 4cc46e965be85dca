package blockstore

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Instance is the block that a version, or the current content, has at one position of a volume.
type Instance struct {
	// Version is 0 for the current content.
	Version uint64
	// Addr is equal for the instances that share their data.
	Addr Addr
	CRC  uint32
	// Written is the raft index of the entry that wrote the block if Exact is set, and otherwise an upper bound.
	Written uint64
	Exact   bool
}

// Instances returns a block's instances in the versions of its volume, oldest first, and then in the current content. It
// omits those that inherit the block, or do not have it.
func (h History) Instances(ch layout.ChunkID, block uint32) (all []Instance, err error) {
	place := extent.LeafID{Chunk: ch, Index: block / extent.LeafBlocks}
	i := block % extent.LeafBlocks
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		versions := append(slices.Clone(m.Live(ch.Volume).Numbers), 0)
		horizon := m.Horizon()
		walk := m.WalkPlace(place)
		return func() error {
			all = nil
			return walk.Each(func(c extent.Chain) bool {
				for _, n := range versions {
					l := c.At(cmp.Or(n, extent.Now))
					if l.Addr[i] == 0 {
						continue
					}
					written, exact := l.LastWrite(i, horizon)
					all = append(all, Instance{Version: n, Addr: l.Addr[i], CRC: l.CRC[i], Written: written, Exact: exact})
				}
				return false
			})
		}
	})
	return all, err
}

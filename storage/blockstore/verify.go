package blockstore

import (
	"errors"
	"io"
	"math/bits"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// lookedMax bounds the leaves that one VerifyVersions visits, most of which belong to the current content.
const lookedMax = 4096

// Verified is the result of Verify.
type Verified struct {
	// Next is the block at which to continue, or 0 at the end of the chunk.
	Next uint32
	// Blocks is how many blocks were read.
	Blocks int
	// Damaged lists the blocks that fail their checksum or cannot be read.
	Damaged []*ChecksumError
}

// Verify reads up to 1 MiB of a chunk's allocated blocks, starting at block first, and compares them with their
// checksums. It reads from the disk in file order, and affects neither the page cache nor the cache of extent maps.
// Damage is reported in the result, not as an error. A chunk that does not exist has no blocks.
func (c *Copyset) Verify(id layout.ChunkID, first uint32) (Verified, error) {
	var v Verified
	var pins content.Pins
	defer c.content.UnpinAll(&pins)
	found := make([]disk.Placed, 0, disk.ScanMax)
	for leaf := first / extent.LeafBlocks; ; leaf++ {
		l, at, slot, err := c.content.Peek(id, leaf)
		if err != nil {
			return v, err
		}
		if l == nil {
			break
		}
		pins[slot]++
		leaf = at
		if len(found)+bits.OnesCount64(l.Allocated) > disk.ScanMax {
			v.Next = leaf * extent.LeafBlocks
			break
		}
		for m := l.Allocated; m != 0; m &= m - 1 {
			i := uint32(bits.TrailingZeros64(m))
			if b := leaf*extent.LeafBlocks + i; b >= first {
				found = append(found, disk.Placed{Block: b, Entry: extent.Entry{Addr: l.Addr[i], CRC: l.CRC[i]}})
			}
		}
	}
	v.Blocks, v.Damaged = len(found), c.s.file.Compare(c.ID(), id, found)
	return v, nil
}

// VersionLeaf identifies 64 blocks of a chunk in a version of its volume. The zero value sorts before all others.
type VersionLeaf = extent.LeafID

// VersionLeafOf returns the leaf in which VerifyVersions found a damaged block.
func VersionLeafOf(e *ChecksumError) VersionLeaf {
	return VersionLeaf{Chunk: e.Chunk, Index: e.Block / extent.LeafBlocks, Version: e.Version}
}

// holder returns the ID under which a live version has a leaf. ok is false for a leaf of the current content, one that
// only dropped versions have, and one without blocks of its own.
func holder(live extent.Versions, k extent.Link) (id VersionLeaf, ok bool) {
	id = k.ID
	if id.Version != 0 && !live.Has(id.Version) {
		id.Version = live.Before(id.Version)
	}
	return id, id.Version > k.Leaf.Born && k.Leaf.Own() != 0
}

// VerifyVersions is like Verify for the blocks that only versions reference, in all volumes, starting at leaf from.
// next is the leaf at which to continue, or the zero value at the end; Verified.Next is unused. Changes since the last
// checkpoint and the leaves of dropped versions are left for a later pass.
func (c *Copyset) VerifyVersions(from VersionLeaf) (v Verified, next VersionLeaf, err error) {
	volumes, inc, slot, err := c.content.PinVersions(from.Chunk.Volume)
	if err != nil {
		return v, next, err
	}
	defer c.content.Unpin(slot)
	found := make([]disk.Placed, 0, disk.ScanMax)
	var leaves []VersionLeaf // those whose blocks were found
	looked := 0
	for _, id := range volumes {
		live, all := c.content.Versions(id)
		begin, end := extent.VolumeRange(inc, id)
		if id == from.Chunk.Volume {
			begin = extent.AppendLeafKey(nil, inc, from)
		}
		err := c.s.index.EachLeaf(begin, end, func(_ uint64, id extent.LeafID, l *extent.Leaf) error {
			looked++
			if looked > lookedMax {
				next = id
				return io.EOF
			}
			of, ok := holder(live, all.Link(id, l))
			if !ok {
				return nil
			}
			if len(found)+bits.OnesCount64(l.Own()) > disk.ScanMax {
				next = id
				return io.EOF
			}
			for m := l.Own(); m != 0; m &= m - 1 {
				i := bits.TrailingZeros64(m)
				found = append(found, disk.Placed{Block: uint32(i), Entry: extent.Entry{Addr: l.Addr[i], CRC: l.CRC[i]}})
				leaves = append(leaves, of)
			}
			return nil
		})
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return v, next, err
		}
	}
	v.Blocks = len(found)
	c.s.file.Scan(found, func(i int, err error) {
		l := leaves[i]
		block := l.Index*extent.LeafBlocks + found[i].Block
		v.Damaged = append(v.Damaged, &ChecksumError{Copyset: c.ID(), Chunk: l.Chunk, Block: block, Version: l.Version, Err: err})
	})
	return v, next, nil
}

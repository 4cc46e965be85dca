package image

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file decides which leaves and blocks a stream has.

// outLeaf is a leaf in a stream.
type outLeaf struct {
	extent.Link
	// kept marks the blocks that the receiver has. sum is the leaf's checksum (sumOf), if there are any.
	kept uint64
	sum  uint32
}

// toSend returns the blocks whose data follows the leaf.
func (l *outLeaf) toSend() uint64 { return l.Leaf.Own() &^ l.kept }

// RequireTerm makes Omit disregard what a receiver has from entries of earlier terms, because the copyset's log no
// longer continues them.
func (r *Reader) RequireTerm(term uint64) { r.minTerm = term }

// Omit turns the stream into a difference, without the blocks that the receiver has. have is an encoded Have. Omit reads
// the extent maps, and returns the bytes of the blocks that remain. It must be called before the image is read.
func (r *Reader) Omit(have []byte) (bytes int64, err error) {
	if r.have, err = parseHave(have); err != nil {
		return 0, err
	}
	for {
		c, err := r.nextChain()
		if err != nil {
			return 0, err
		}
		if c == nil {
			break
		}
		for _, l := range r.plan(c) {
			r.planned += uint64(bits.OnesCount64(l.toSend()))
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.rewindLocked()
	return int64(r.planned) * layout.BlockSize, nil
}

// plan returns the leaves that the stream has for a place. It modifies c.
func (r *Reader) plan(c extent.Chain) []outLeaf {
	held := r.have.at(c.Place())
	usable := held.Index != 0 && held.Index <= r.src.Index && held.Term >= r.minTerm

	c = liveLeaves(c, r.src.Live[c.Place().Chunk.Volume])
	share(c)
	written := uint64(math.MaxUint64)
	for _, k := range slices.Backward(c) { // a leaf got its blocks before the next one was created
		written = min(written, cmp.Or(k.Leaf.Written, r.src.Horizon))
		k.Leaf.Written = written
	}

	out := make([]outLeaf, len(c))
	kept := uint64(0)
	for i, k := range c {
		kept &= k.Leaf.Shared
		if usable && k.Leaf.Written <= held.Index {
			kept = k.Leaf.Allocated
		}
		out[i] = outLeaf{Link: k, kept: kept}
		if kept != 0 {
			out[i].sum = sumOf(k.Leaf)
		}
	}
	return out
}

// liveLeaves returns c as a sweep of all dropped versions would leave it, apart from the masks Shared. It modifies c.
func liveLeaves(c extent.Chain, live extent.Versions) extent.Chain {
	out := c[:0]
	for _, k := range c {
		if k.ID.Version != 0 {
			k.ID.Version = live.Before(k.ID.Version + 1)
			if k.ID.Version <= k.Leaf.Born {
				continue
			}
		}
		out = append(out, extent.Link{ID: k.ID, Leaf: k.Leaf})
	}
	return out
}

// share derives the masks Shared of a place from the addresses.
func share(c extent.Chain) {
	for i, k := range c {
		k.Leaf.Shared = 0
		if i > 0 {
			k.Leaf.Shared = k.Leaf.Allocated &^ extent.Moved(c[i-1].Leaf, k.Leaf)
		}
	}
}

// sumOf returns a checksum of the checksums of a leaf's blocks.
func sumOf(l *extent.Leaf) uint32 {
	b := make([]byte, 0, 4*extent.LeafBlocks)
	for m := l.Allocated; m != 0; m &= m - 1 {
		b = binary.LittleEndian.AppendUint32(b, l.CRC[bits.TrailingZeros64(m)])
	}
	return extent.Checksum(b)
}

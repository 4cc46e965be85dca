package apply

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A version taken while a block of its volume is ahead captures that block, and no later entry corrects it there. The
// peer sent the block as of the first version that it still had, so only versions that are dropped by Copy.Through can
// be wrong. Until then such a version may be the base of a clone or a rollback:
//
//	repair b ── HOLD s ── write b ── REBASE c on s ── FILL c ── DROP s ── Through
//	            s captures b                          must not copy b from s
//
// An entry that needs an inherited, captured block waits for a repair of the inheriting volume. FILL and partial writes
// fetch that volume's block from a peer, and the block is then ahead like any other. A compare and write fetches its
// result instead, because after a miscompare the block stays inherited on the other replicas.

// errBaseAhead means that a volume inherits a block that may contain later entries. An entry gets it with a
// *blockstore.ChecksumError that names the block to fetch.
var errBaseAhead = errors.New("apply: an inherited block was repaired with newer data")

// rebasesMax bounds replicaData.rebasedAt.
const rebasesMax = 1024

// capture names a block of a version.
type capture struct {
	version      layout.Base
	chunk, block uint32
}

// need is the repair that the entry at index waits for. If compare is set, it needs the result of its compare and write
// instead of the block.
type need struct {
	index   uint64
	place   place
	compare bool
}

// capture records the blocks that are ahead in a new version of a volume.
func (d *replicaData) capture(version layout.Base) {
	for p, through := range d.ahead {
		if p.chunk.Volume != version.Volume || d.index > through {
			continue
		}
		if d.captured == nil {
			d.captured = map[capture]uint64{}
		}
		d.captured[capture{version, p.chunk.Index, p.block}] = through
	}
}

// rebased notes a REBASE, and forgets the blocks that were ahead in the content that it has replaced.
func (d *replicaData) rebased(id layout.VolumeID) {
	if len(d.rebasedAt) >= rebasesMax {
		d.loadedAt = d.index
		clear(d.rebasedAt)
	}
	d.rebasedAt[id] = d.index
	maps.DeleteFunc(d.ahead, func(p place, _ uint64) bool { return p.chunk.Volume == id })
}

// capturedIn reports whether one of the bases has captured a block.
func (d *replicaData) capturedIn(bases []layout.Base, p place) bool {
	return slices.ContainsFunc(bases, func(b layout.Base) bool { return d.captured[capture{b, p.chunk.Index, p.block}] >= d.index })
}

// inheritsCaptured reports whether a volume inherits a block from bases of which one has captured it.
func (d *replicaData) inheritsCaptured(p place) (bool, error) {
	h := d.cs.History()
	if d.captured == nil || !d.capturedIn(h.Bases(p.chunk.Volume, 0), p) {
		return false, nil
	}
	return h.Inherits(p.chunk, p.block)
}

// guard returns errBaseAhead if the entry must not read a block to build the volume's own block from it.
func (d *replicaData) guard(ch layout.ChunkID, block uint32) error {
	p := place{ch, block}
	if captured, err := d.inheritsCaptured(p); !captured {
		return err
	}
	d.needed = need{index: d.index, place: p}
	return fmt.Errorf("%w: %w", errBaseAhead, d.damaged(p))
}

// guardEdges guards the blocks that a write of the range changes only in part.
func (d *replicaData) guardEdges(ch layout.ChunkID, off, length uint32) error {
	if d.captured == nil {
		return nil
	}
	for _, edge := range []uint32{off, off + length} {
		if edge%layout.BlockSize == 0 {
			continue
		}
		if err := d.guard(ch, edge/layout.BlockSize); err != nil {
			return err
		}
	}
	return nil
}

// guardAll guards each block of a range of whole blocks.
func (d *replicaData) guardAll(ch layout.ChunkID, off, length uint32) error {
	for b := off / layout.BlockSize; d.captured != nil && b < (off+length)/layout.BlockSize; b++ {
		if err := d.guard(ch, b); err != nil {
			return err
		}
	}
	return nil
}

// guardCopy returns errBaseAhead if blocks of a version, or of the content (0), may be inherited and captured. The peer
// that asks for them would keep the wrong data.
func (d *replicaData) guardCopy(ch layout.ChunkID, off, length uint32, version uint64) error {
	if d.captured == nil {
		return nil
	}
	bases := d.cs.History().Bases(ch.Volume, version)
	for b := off / layout.BlockSize; b < (off+length)/layout.BlockSize; b++ {
		if d.capturedIn(bases, place{ch, b}) {
			return errBaseAhead
		}
	}
	return nil
}

// damaged returns the error that triggers a block's repair.
func (d *replicaData) damaged(p place) *blockstore.ChecksumError {
	return &blockstore.ChecksumError{Copyset: d.cs.ID(), Chunk: p.chunk, Block: p.block}
}

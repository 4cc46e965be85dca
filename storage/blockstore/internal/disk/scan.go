package disk

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ScanMax is the most that one Scan reads, in blocks.
const ScanMax = flushMax / layout.BlockSize

// Placed is a block of a chunk with its location.
type Placed struct {
	Block uint32
	extent.Entry
}

// Scan is ReadBulk for up to ScanMax blocks whose data is not needed.
func (b *File) Scan(blocks []Placed, bad func(i int, err error)) {
	ents := make([]extent.Entry, len(blocks))
	for i, x := range blocks {
		ents[i] = x.Entry
	}
	buf := buffer()
	defer buffers.Put(buf)
	_, _ = b.ReadBulk(ents, *buf, func(i int, err error) error { // fails only if this function does
		bad(i, err)
		return nil
	})
}

// Compare scans blocks of a chunk. It returns those that fail their checksum or cannot be read, in the same order.
func (b *File) Compare(copyset layout.CopysetID, id layout.ChunkID, blocks []Placed) (bad []*extent.ChecksumError) {
	b.Scan(blocks, func(i int, err error) {
		bad = append(bad, &extent.ChecksumError{Copyset: copyset, Chunk: id, Block: blocks[i].Block, Err: err})
	})
	return bad
}

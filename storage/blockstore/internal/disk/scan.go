package disk

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ScanMax is the most that one Scan reads, in blocks.
const ScanMax = flushMax / layout.BlockSize

// Scan reads n contiguous blocks and passes their bytes, which are borrowed, to fn. Unlike Read, it bypasses the page
// cache if the file system allows, so it sees what is on disk and evicts nothing. Deferred blocks come from memory. If
// a read fails, Scan returns the file's error without calling fn.
func (b *File) Scan(at extent.Addr, n int, fn func(p []byte)) error {
	buf := buffer()
	defer buffers.Put(buf)
	all := (*buf)[:n*layout.BlockSize]
	if err := b.readUncached(at, all); err != nil {
		return err
	}
	fn(all)
	return nil
}

// readUncached is like Read, but bypasses the page cache if the file system allows. p must be aligned.
func (b *File) readUncached(at extent.Addr, p []byte) error {
	for len(p) > 0 {
		here := 0
		absent := len(p) / layout.BlockSize
		if b.deferred.bytes.Load() > 0 {
			here, absent = b.deferred.read(at, p)
		}
		p = p[here*layout.BlockSize:]
		at += extent.Addr(here)
		if absent > 0 {
			if err := b.readDisk(at, p[:absent*layout.BlockSize]); err != nil {
				return err
			}
			p = p[absent*layout.BlockSize:]
			at += extent.Addr(absent)
		}
	}
	return nil
}

// Placed is a block of a chunk with its location.
type Placed struct {
	Block uint32
	extent.Entry
}

// Compare sorts blocks of a chunk into file order and reads them, bypassing the page cache. It returns those that fail
// their checksum or cannot be read, sorted by block number.
func (b *File) Compare(copyset layout.CopysetID, id layout.ChunkID, blocks []Placed) []*extent.ChecksumError {
	return b.read(copyset, id, blocks, func(Placed, []byte) {})
}

// read is like Compare, and also passes each intact block, which is borrowed, to fn.
func (b *File) read(copyset layout.CopysetID, id layout.ChunkID, blocks []Placed, fn func(x Placed, p []byte)) []*extent.ChecksumError {
	slices.SortFunc(blocks, func(a, b Placed) int { return cmp.Compare(a.Addr, b.Addr) })
	var bad []*extent.ChecksumError
	check := func(run []Placed) error {
		return b.Scan(run[0].Addr, len(run), func(p []byte) {
			for i, x := range run {
				p := p[i*layout.BlockSize : (i+1)*layout.BlockSize]
				if extent.Checksum(p) != x.CRC {
					bad = append(bad, &extent.ChecksumError{Copyset: copyset, Chunk: id, Block: x.Block})
					continue
				}
				fn(x, p)
			}
		})
	}
	for len(blocks) > 0 {
		n := 1
		for n < len(blocks) && n < ScanMax && blocks[n].Addr == blocks[0].Addr+extent.Addr(n) {
			n++
		}
		run := blocks[:n]
		blocks = blocks[n:]
		if check(run) == nil {
			continue
		}
		for i := range run { // find the unreadable ones
			if err := check(run[i : i+1]); err != nil {
				bad = append(bad, &extent.ChecksumError{Copyset: copyset, Chunk: id, Block: run[i].Block, Err: err})
			}
		}
	}
	slices.SortFunc(bad, func(a, b *extent.ChecksumError) int { return cmp.Compare(a.Block, b.Block) })
	return bad
}

package disk

import (
	"errors"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// prefetchMin is the minimum length of a read whose fragments are prefetched, in blocks.
	prefetchMin = 10
	// directSpanMin is the minimum length of a host's read that may bypass the page cache, in blocks.
	directSpanMin = 32
)

// ReadSpan reads and verifies the blocks of a span for a host. A large span of whole blocks bypasses the page cache,
// unless it is cached or inherited: many clones may read the same base.
func (b *File) ReadSpan(id layout.CopysetID, ch layout.ChunkID, sp extent.Span, ents []extent.Entry, dst []byte) error {
	if len(ents) >= directSpanMin && b.bypasses(ents, dst) && !mostlyInherited(ents) && !b.Cached(ents) {
		return b.readSpanDirect(forHost, id, ch, sp, ents, dst)
	}
	return b.readSpanBuffered(id, ch, sp, ents, dst)
}

// ReadSpanOnce is like ReadSpan for data that will not be read again soon. Whole blocks always bypass the page cache.
func (b *File) ReadSpanOnce(id layout.CopysetID, ch layout.ChunkID, sp extent.Span, ents []extent.Entry, dst []byte) error {
	if b.bypasses(ents, dst) {
		return b.readSpanDirect(forBackground, id, ch, sp, ents, dst)
	}
	return b.readSpanBuffered(id, ch, sp, ents, dst)
}

// bypasses reports whether a read can bypass the page cache: it has only whole blocks, and direct I/O works.
func (b *File) bypasses(ents []extent.Entry, dst []byte) bool {
	return len(dst) == len(ents)*layout.BlockSize && b.direct.Load() != nil
}

// mostlyInherited reports whether more than half of the allocated blocks belong to a base.
func mostlyInherited(ents []extent.Entry) bool {
	balance := 0
	for _, e := range ents {
		switch {
		case e.Addr == 0:
		case e.Inherited:
			balance++
		default:
			balance--
		}
	}
	return balance > 0
}

// Cached reports whether blocks are in the page cache. The longest run stands for all.
func (b *File) Cached(ents []extent.Entry) bool {
	var at extent.Addr
	longest := 0
	for len(ents) > 0 {
		n := runLen(ents)
		if n > longest && ents[0].Addr != 0 {
			at = ents[0].Addr
			longest = n
		}
		ents = ents[n:]
	}
	return longest > 0 && vfs.Cached(b.f, int64(at)*layout.BlockSize, int64(longest)*layout.BlockSize)
}

// runLen returns how many entries at the start of ents are contiguous in the file, or all unallocated.
func runLen(ents []extent.Entry) int {
	n := 1
	step := min(ents[0].Addr, 1)
	for n < len(ents) && ents[n].Addr == ents[n-1].Addr+step {
		n++
	}
	return n
}

func (b *File) readSpanDirect(why purpose, id layout.CopysetID, ch layout.ChunkID, sp extent.Span, ents []extent.Entry, dst []byte) error {
	_, err := b.readBulk(why, ents, dst, func(i int, err error) error {
		return &extent.ChecksumError{Copyset: id, Chunk: ch, Block: sp.First + uint32(i), Err: err}
	})
	return err
}

// readSpanBuffered reads a span through the page cache, with one read per contiguous run in the file.
func (b *File) readSpanBuffered(id layout.CopysetID, ch layout.ChunkID, sp extent.Span, ents []extent.Entry, dst []byte) error {
	if len(ents) >= prefetchMin && runLen(ents) < len(ents) {
		b.PrefetchRuns(ents) // they are read one at a time
	}
	for i := uint32(0); i < sp.N; {
		from, to := sp.Part(i)
		at := sp.At(i)
		switch {
		case ents[i].Addr == 0:
			clear(dst[at : at+int(to-from)])
			i++
		case from != 0 || to != layout.BlockSize:
			whole := b.deferred.block()
			err := b.ReadVerified(id, ch, sp.First+i, ents[i:i+1], whole[:])
			copy(dst[at:], whole[from:to])
			b.deferred.free.Put(whole)
			if err != nil {
				return err
			}
			i++
		default:
			n := uint32(1)
			for i+n < sp.N && sp.Whole(i+n) && ents[i+n].Addr == ents[i].Addr+extent.Addr(n) {
				n++
			}
			if err := b.ReadVerified(id, ch, sp.First+i, ents[i:i+n], dst[at:at+int(n)*layout.BlockSize]); err != nil {
				return err
			}
			i += n
		}
	}
	return nil
}

// errUncached ends a ReadCached.
var errUncached = errors.New("disk: the blocks are not in memory")

// ReadCached fills dst with whole blocks without waiting for the disk. It returns false unless all of them are in
// memory and match their checksums.
func (b *File) ReadCached(ents []extent.Entry, dst []byte) bool {
	read := func(at extent.Addr, p []byte) error {
		if !vfs.ReadCached(b.f, p, int64(at)*layout.BlockSize) {
			return errUncached
		}
		return nil
	}
	for len(ents) > 0 {
		n := runLen(ents)
		if p := dst[:n*layout.BlockSize]; ents[0].Addr == 0 {
			clear(p)
		} else if b.eachStored(ents[0].Addr, p, read) != nil || firstMismatch(ents[:n], p) >= 0 {
			return false
		}
		ents = ents[n:]
		dst = dst[n*layout.BlockSize:]
	}
	return true
}

// PrefetchRuns starts reading the allocated blocks of ents.
func (b *File) PrefetchRuns(ents []extent.Entry) {
	for len(ents) > 0 {
		n := runLen(ents)
		if ents[0].Addr != 0 {
			b.Prefetch(ents[0].Addr, uint32(n))
		}
		ents = ents[n:]
	}
}

// ReadVerified reads and verifies whole blocks that are contiguous both in the file and in the chunk, starting at block
// first. It returns *extent.ChecksumError for the first bad one.
func (b *File) ReadVerified(id layout.CopysetID, ch layout.ChunkID, first uint32, ents []extent.Entry, p []byte) error {
	whole := b.Read(ents[0].Addr, p)
	if whole == nil {
		if i := firstMismatch(ents, p); i >= 0 {
			return &extent.ChecksumError{Copyset: id, Chunk: ch, Block: first + uint32(i)}
		}
		return nil
	}
	for i, e := range ents {
		block := blocksAt(p, i, 1)
		err := whole
		if len(ents) > 1 {
			// Find the unreadable block. Reads are safe to retry.
			err = b.Read(e.Addr, block)
		}
		if err != nil {
			b.unreadable.add(e.Addr)
		}
		if err != nil || extent.Checksum(block) != e.CRC {
			return &extent.ChecksumError{Copyset: id, Chunk: ch, Block: first + uint32(i), Err: err}
		}
	}
	return nil
}

// firstMismatch returns the index of the first allocated block in p that does not match its checksum, or -1.
func firstMismatch(ents []extent.Entry, p []byte) int {
	var sums [32]uint32 // several blocks are summed faster than one at a time
	for at := 0; at < len(ents); at += len(sums) {
		end := min(at+len(sums), len(ents))
		for i, sum := range layout.AppendCRCs(sums[:0], p[at*layout.BlockSize:end*layout.BlockSize], 0) {
			if e := ents[at+i]; e.Addr != 0 && e.CRC != sum {
				return at + i
			}
		}
	}
	return -1
}

package disk

import (
	"errors"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// directSpanMin is the minimum length of a read that may bypass the page cache, in blocks.
	directSpanMin = 32
	// recentBits is the binary logarithm of the number of direct reads that are remembered.
	recentBits = 13
)

// recentReads remembers the latest direct reads by an address, so that data that is read again enters the page cache.
// A scan then evicts nothing, while the image that many clones boot from is served from memory. A collision forgets the
// older read.
type recentReads [1 << recentBits]atomic.Uint64

// repeated reports whether at is remembered, and forgets it if so. Otherwise it remembers it.
func (r *recentReads) repeated(at extent.Addr) bool {
	slot := &r[uint64(at)*0x9e3779b97f4a7c15>>(64-recentBits)] // Fibonacci hashing
	if slot.CompareAndSwap(uint64(at), 0) {
		return true
	}
	slot.Store(uint64(at))
	return false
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

// cold reports whether blocks should bypass the page cache: they are not in it, and were not read lately. The longest
// run stands for all.
func (b *File) cold(ents []extent.Entry) bool {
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
	return longest > 0 && !vfs.Cached(b.f, int64(at)*layout.BlockSize, int64(longest)*layout.BlockSize) && !b.recent.repeated(at)
}

var rangeLists = sync.Pool{New: func() any { return new([]vfs.Range) }}

// readDirect fills dst with whole blocks by direct I/O, with all fragments in flight together. It does not verify them.
// It returns false if the read is small, cached or unaligned, or if direct I/O is not available. Otherwise err is the
// error of one of the fragments.
func (b *File) readDirect(ents []extent.Entry, dst []byte) (done bool, err error) {
	d := b.direct.Load()
	if d == nil || len(ents) < directSpanMin || len(dst) != len(ents)*layout.BlockSize || !vfs.IsAligned(dst, 0) || !b.cold(ents) {
		return false, nil
	}
	list := rangeLists.Get().(*[]vfs.Range)
	defer rangeLists.Put(list)
	ranges := (*list)[:0]
	for len(ents) > 0 {
		n := runLen(ents)
		p := dst[:n*layout.BlockSize]
		if ents[0].Addr == 0 {
			clear(p)
		} else {
			_ = b.eachStored(ents[0].Addr, p, func(at extent.Addr, p []byte) error {
				ranges = append(ranges, vfs.Range{Data: p, Offset: int64(at) * layout.BlockSize})
				return nil
			})
		}
		ents = ents[n:]
		dst = dst[n*layout.BlockSize:]
	}
	*list = ranges
	defer clear(ranges)
	if len(ranges) > 0 && !vfs.ReadBatch(d.File, ranges) {
		return false, nil
	}
	for _, r := range ranges {
		if r.Err != nil {
			return !errors.Is(r.Err, syscall.EINVAL), r.Err // EINVAL: the device needs another alignment
		}
	}
	return true, nil
}

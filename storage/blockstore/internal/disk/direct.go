package disk

import (
	"math/bits"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// recentReads has a slot for about every 2^recentShareBits blocks of the data file, and 2^recentBitsMin to 2^recentBitsMax of them.
// So few scattered reads count as repeated, and a large disk notices a hot set of some GiB, for 8 MiB of memory.
const recentShareBits, recentBitsMin, recentBitsMax = 9, 10, 20

// recentReads identifies the last short reads that were not cached. The zero value is empty.
type recentReads struct {
	slots atomic.Pointer[[]atomic.Uint64]
}

// repeats records a read, and reports whether it was there already. The checksum tells most later contents of an address apart.
func (r *recentReads) repeats(first extent.Entry) bool {
	size := 1 << min(max(bits.Len64(uint64(first.Addr))-recentShareBits, recentBitsMin), recentBitsMax)
	slots := r.slots.Load()
	if slots == nil || len(*slots) < size { // the highest address stands for the size of the file
		larger := new(make([]atomic.Uint64, size))
		r.slots.CompareAndSwap(slots, larger)
		slots = larger
	}
	const golden = 0x9e3779b97f4a7c15 // spreads addresses of any stride
	slot, _ := bits.Mul64(uint64(first.Addr)*golden, uint64(len(*slots)))
	id := uint64(first.Addr) ^ uint64(first.CRC)<<32
	return (*slots)[slot].Swap(id) == id
}

// ChooseDirect reports whether a short read of pinned blocks that are not cached should be one direct read. The page cache is for
// blocks that will probably be read again: those of a base, and those that were read a moment ago.
func (b *File) ChooseDirect(ents []extent.Entry) bool {
	at := ents[0].Addr
	if at == 0 || runLen(ents) < len(ents) || mostlyInherited(ents) || b.direct.Load() == nil {
		return false
	}
	here, absent := b.deferred.span(at, uint32(len(ents)))
	return here == 0 && int(absent) == len(ents) && !b.recent.repeats(ents[0])
}

// NewReadQueue returns a queue for the direct reads of hosts, or nil.
func (b *File) NewReadQueue() vfs.ReadQueue {
	d := b.direct.Load()
	if d == nil {
		return nil
	}
	return vfs.NewReadQueue(d[forHost])
}

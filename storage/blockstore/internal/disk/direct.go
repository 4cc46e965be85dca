package disk

import (
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// recentBits sets the size of recentReads.
const recentBits = 10

// recentReads identifies about the last thousand short reads that were not cached.
type recentReads [1 << recentBits]atomic.Uint64

// repeats records a read, and reports whether it was there already. The checksum tells most later contents of an address apart.
func (r *recentReads) repeats(first extent.Entry) bool {
	const golden = 0x9e3779b97f4a7c15 // spreads addresses of any stride
	id := uint64(first.Addr) ^ uint64(first.CRC)<<32
	return r[uint64(first.Addr)*golden>>(64-recentBits)].Swap(id) == id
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

package chunkrpc

import (
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// sharing detects that several volumes are in use. A client sees only its own requests, so the chunkserver notifies
// it, and it then keeps its queue here short (chunkwire.Result.Shared).
type sharing struct {
	volume atomic.Uint64 // of the last read or write
	// changes counts the reads and writes that followed one of another volume.
	changes atomic.Uint64
}

// note records a request.
func (s *sharing) note(r *chunkwire.Request) {
	if r.Op != chunkwire.Read && r.Op != chunkwire.Write && r.Op != chunkwire.CompareAndWrite && r.Op != chunkwire.Supply {
		return
	}
	if id := uint64(r.Chunk.Volume); s.volume.Load() != id && s.volume.Swap(id) != 0 {
		s.changes.Add(1)
	}
}

// changed reports whether the volume has changed since the count in seen, and updates that.
func (s *sharing) changed(seen *uint64) bool {
	before := *seen
	*seen = s.changes.Load()
	return *seen != before
}

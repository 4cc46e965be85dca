package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Copyset returns the copyset that was frozen.
func (f *Frozen) Copyset() *Copyset { return f.c }

// Count counts the blocks of each version of a volume, excluding inherited ones, for one step that starts at chunk
// first. next is the chunk at which to continue.
func (h History) Count(first layout.ChunkID) (counts []Count, next uint32, err error) {
	counts, _, next, err = h.CountLifetimes(first)
	return counts, next, err
}

// verifyMax is the most that one Verify reads, in bytes.
const verifyMax = disk.ScanMax * layout.BlockSize

package image

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// Space allocates and counts the blocks of received images.
type Space interface {
	// Ready returns an error if the store cannot be modified.
	Ready() error
	// Take allocates n blocks and appends them to runs.
	Take(n uint32, runs []extent.Run) ([]extent.Run, error)
	// Reserve is like Take for given blocks, when the store is opened. It returns false if one of them is not free.
	Reserve(r extent.Run) bool
	// Free frees blocks from Take or Reserve.
	Free(runs []extent.Run)
	// Sync makes the blocks durable. A failure poisons the store.
	Sync() error
}

// Target is a store that receives images. It is safe for concurrent use.
type Target struct {
	File  *disk.File
	Maps  *disk.Index
	Space Space

	mu struct {
		sync.Mutex
		// dropped lists the blocks that only an earlier state of the index has, which may still be the durable one.
		dropped []extent.Run
	}
}

// drop frees staged blocks with the next Flush. The index must no longer have them.
func (t *Target) drop(runs []extent.Run) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.dropped = append(t.mu.dropped, runs...)
}

// Flush is like disk.Index.Flush, and then frees the staged blocks that the index no longer has.
func (t *Target) Flush() error {
	t.mu.Lock()
	runs := t.mu.dropped
	t.mu.dropped = nil
	t.mu.Unlock()

	if err := t.Maps.Flush(); err != nil {
		t.drop(runs)
		return err
	}
	t.Space.Free(runs)
	return nil
}

package disk

import (
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// unreadableMax bounds the unreadable blocks that are remembered. A disk with more has failed as a whole.
const unreadableMax = 4096

// unreadable has the blocks whose reads have failed since the file was opened. A repair leaves a gap at such a block, and
// its sector may be bad for good. So defragmentation does not return data to it, and reads do not cross it.
type unreadable struct {
	mu     sync.RWMutex
	sorted []extent.Addr
}

func (u *unreadable) add(at extent.Addr) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if i, known := slices.BinarySearch(u.sorted, at); !known && len(u.sorted) < unreadableMax {
		u.sorted = slices.Insert(u.sorted, i, at)
	}
}

// within reports whether there is one in [from, end).
func (u *unreadable) within(from, end extent.Addr) bool {
	u.mu.RLock()
	defer u.mu.RUnlock()
	i, _ := slices.BinarySearch(u.sorted, from)
	return i < len(u.sorted) && u.sorted[i] < end
}

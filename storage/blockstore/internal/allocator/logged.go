package allocator

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// A block can have two owners: the index (or a change that has yet to reach it) and a sideloaded raft log entry. logged
// has a bit for each block that an entry holds. orphans has one for each of those that the index does not reference,
// either not yet or no longer. An orphan counts as pending. A block is free when it has neither owner.
//
//	log: Log ─► logged, orphan ──index: Adopt──► logged ──index: Leave──► logged, orphan ──log: Unlog──► free
//	                 └──────────log: Unlog──► free    └─────log: Unlog──► in use (index)

// marks is a bitmap of blocks or areas, with a count of the bits that are set.
type marks struct {
	bits []uint64
	n    uint64
}

func (m *marks) add(b extent.Addr)    { set(m.bits, b); m.n++ }
func (m *marks) remove(b extent.Addr) { unset(m.bits, b); m.n-- }

func bit(m []uint64, b extent.Addr) bool { return m[b/wordBlocks]&(1<<(b%wordBlocks)) != 0 }
func set(m []uint64, b extent.Addr)      { m[b/wordBlocks] |= 1 << (b % wordBlocks) }
func unset(m []uint64, b extent.Addr)    { m[b/wordBlocks] &^= 1 << (b % wordBlocks) }

// eachBlock calls fn for the blocks of runs until it returns false.
func eachBlock(runs []extent.Run, fn func(b extent.Addr) bool) bool {
	for _, r := range runs {
		for i := range extent.Addr(r.N) {
			if !fn(r.Start + i) {
				return false
			}
		}
	}
	return true
}

// Log assigns newly allocated blocks to a log entry.
func (a *Allocator) Log(runs []extent.Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	eachBlock(runs, func(b extent.Addr) bool {
		set(a.mu.logged, b)
		a.mu.orphans.add(b)
		a.mu.pending++
		return true
	})
}

// Hold assigns blocks to a log entry while the store is being opened, after the index's blocks were reserved. If one of
// them is outside the file or belongs to another entry, it changes nothing and returns false. It panics after Settle.
func (a *Allocator) Hold(runs []extent.Run) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.settled {
		panic("blockstore: HoldBlocks called after blocks may have been allocated")
	}
	if !eachBlock(runs, func(b extent.Addr) bool { return b > 0 && b < a.mu.blocks && !bit(a.mu.logged, b) }) {
		return false
	}
	eachBlock(runs, func(b extent.Addr) bool {
		set(a.mu.logged, b)
		if bit(a.mu.free, b) {
			a.clearLocked(b, 1)
			a.mu.freeBlocks--
			a.mu.allocated++
			a.mu.pending++
			a.mu.orphans.add(b)
		}
		return true
	})
	return true
}

// Adopt makes the index an owner of orphans. If one of the blocks is not an orphan, it changes nothing and returns
// false.
func (a *Allocator) Adopt(runs []extent.Run) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !eachBlock(runs, func(b extent.Addr) bool { return b < a.mu.blocks && bit(a.mu.orphans.bits, b) }) {
		return false
	}
	eachBlock(runs, func(b extent.Addr) bool {
		a.mu.orphans.remove(b)
		a.mu.pending--
		return true
	})
	return true
}

// Disown undoes Adopt.
func (a *Allocator) Disown(runs []extent.Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	eachBlock(runs, func(b extent.Addr) bool {
		a.mu.orphans.add(b)
		a.mu.pending++
		return true
	})
}

// Leave takes blocks that the index has freed, turns those that the log holds into orphans, and returns the rest.
func (a *Allocator) Leave(runs []extent.Run) []extent.Run {
	a.mu.Lock()
	defer a.mu.Unlock()
	if eachBlock(runs, func(b extent.Addr) bool { return !bit(a.mu.logged, b) }) {
		return runs
	}
	var rest []extent.Run
	eachBlock(runs, func(b extent.Addr) bool {
		if bit(a.mu.logged, b) {
			a.mu.orphans.add(b)
		} else {
			rest = extent.AppendRun(rest, b, 1)
		}
		return true
	})
	return rest
}

// Unlog releases an entry's hold on blocks. Orphans become free.
func (a *Allocator) Unlog(runs []extent.Run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	eachBlock(runs, func(b extent.Addr) bool {
		if !bit(a.mu.logged, b) {
			panic("blockstore: the log released a block twice")
		}
		unset(a.mu.logged, b)
		if bit(a.mu.orphans.bits, b) {
			a.mu.orphans.remove(b)
			a.setLocked(b, 1)
			a.mu.freeBlocks++
			a.uncountLocked(1, true)
		}
		return true
	})
}

// Logged returns the mask of a leaf's blocks that raft log entries hold.
func (a *Allocator) Logged(l *extent.Leaf) (mask uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, at := range l.Addr {
		if at < a.mu.blocks && bit(a.mu.logged, at) {
			mask |= 1 << i
		}
	}
	return mask
}

package allocator

import (
	"fmt"
	"math/bits"
	"reflect"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// The file is divided into areas. The allocator counts the free blocks of each, and keeps two sets of them, so that it
// finds an empty area or a half-empty one anywhere in a large file.

const (
	// AreaBlocks is the size of an area. It is a multiple of wordBlocks and fits in 16 bits.
	AreaBlocks = 256
	// HalfFree is the number of free blocks from which short writes may fill the gaps of an area.
	HalfFree = AreaBlocks / 2
	// SomeFree is the number of free blocks below which an area is not worth emptying or filling.
	SomeFree = AreaBlocks / 8
	// areasExamined bounds the search for the emptiest area, so that its cost does not grow with the file.
	areasExamined = 4096
)

// areas describes the free blocks by area.
type areas struct {
	// free is the number of free blocks in each area.
	free []uint16
	// empty has the areas in which all blocks are free, and half the others that have at least HalfFree.
	empty, half marks
	// gaps is the number of free blocks in the areas that have at least SomeFree, and are not empty.
	gaps uint64
}

// grow adds areas without free blocks, up to n in all.
func (x *areas) grow(n int) {
	x.free = append(x.free, make([]uint16, n-len(x.free))...)
	for _, m := range []*marks{&x.empty, &x.half} {
		m.bits = append(m.bits, make([]uint64, (n+wordBlocks-1)/wordBlocks-len(m.bits))...)
	}
}

// add changes the number of free blocks in an area.
func (x *areas) add(area extent.Addr, blocks int) {
	before := x.free[area]
	after := uint16(int(before) + blocks)
	x.free[area] = after
	x.gaps += gapsOf(after) - gapsOf(before)

	from, to := x.setOf(before), x.setOf(after)
	if from == to {
		return
	}
	if from != nil {
		from.remove(area)
	}
	if to != nil {
		to.add(area)
	}
}

// setOf returns the set of the areas with so many free blocks, or nil.
func (x *areas) setOf(free uint16) *marks {
	switch {
	case free == AreaBlocks:
		return &x.empty
	case free >= HalfFree:
		return &x.half
	}
	return nil
}

// gapsOf returns what an area with so many free blocks adds to areas.gaps.
func gapsOf(free uint16) uint64 {
	if free < SomeFree || free == AreaBlocks {
		return 0
	}
	return uint64(free)
}

// next returns the first member at or after from, and continues at the start if there is none. The set must have a member.
func (m *marks) next(from extent.Addr) extent.Addr {
	for {
		if from/wordBlocks >= extent.Addr(len(m.bits)) {
			from = 0
		}
		if w := m.bits[from/wordBlocks] >> (from % wordBlocks); w != 0 {
			return from + extent.Addr(bits.TrailingZeros64(w))
		}
		from = (from/wordBlocks + 1) * wordBlocks
	}
}

// areaAfter returns the first area that starts at block b or later.
func areaAfter(b extent.Addr) extent.Addr { return (b + AreaBlocks - 1) / AreaBlocks }

// emptiest returns the area with the most free blocks, but no more than limit, among those that follow block from. It
// prefers the nearest. most is 0 if no area has such a number.
func (x *areas) emptiest(from extent.Addr, limit uint16) (best extent.Addr, most uint16) {
	at := areaAfter(from)
	for i := range len(x.free) {
		if most == limit || i >= areasExamined && most > 0 {
			break
		}
		if at >= extent.Addr(len(x.free)) {
			at = 0
		}
		if free := x.free[at]; free > most && free <= limit {
			best, most = at, free
		}
		at++
	}
	return best, most
}

// areaEndLocked returns the first block after the area of b.
func (a *Allocator) areaEndLocked(b extent.Addr) extent.Addr {
	return min((b/AreaBlocks+1)*AreaBlocks, a.mu.blocks)
}

// TakeSurplus takes the last run of empty areas before b, up to most blocks, and marks it as pending. It returns false
// if there is no empty area.
func (a *Allocator) TakeSurplus(b extent.Addr, most uint64) (extent.Run, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	to := min(int(b/AreaBlocks), len(a.mu.areas.free))
	for to > 0 && a.mu.areas.free[to-1] < AreaBlocks {
		to--
	}
	from := to
	for from > 0 && a.mu.areas.free[from-1] == AreaBlocks && uint64(to-from+1)*AreaBlocks <= most {
		from--
	}
	r := extent.Run{Start: extent.Addr(from) * AreaBlocks, N: uint32(to-from) * AreaBlocks}
	if r.N == 0 {
		return r, false
	}
	a.takeLocked(r.Start, r.N)
	a.mu.pending += uint64(r.N)
	return r, true
}

// Check recounts the free blocks of each area and returns an error if a count or a set is wrong. It is for tests.
func Check(a *Allocator) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var want areas
	want.grow(len(a.mu.areas.free))
	for b := range a.mu.blocks {
		if bit(a.mu.free, b) {
			want.add(b/AreaBlocks, 1)
		}
	}
	if !reflect.DeepEqual(a.mu.areas, want) {
		return fmt.Errorf("the areas are %v, not %v", a.mu.areas, want)
	}
	return nil
}

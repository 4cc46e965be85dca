package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

const (
	// StretchBlocks is the size of a stretch, which fills an area.
	StretchBlocks = allocator.AreaBlocks
	// returnGain is the number of fragments that a return must save, unless empty areas are short. Waiting for several
	// saves updates of the index, and copies of blocks that are overwritten again.
	returnGain = 8
	// A stretch is rewritten if it has more than rewriteAbove fragments, and rewritePercent of its blocks lie elsewhere.
	// That is just below the half that two interleaved writers leave.
	rewriteAbove   = 16
	rewritePercent = 48
	// Empty areas are short if they have less than 1/shortShare of the free blocks. The last 1/hostShare is left to hosts.
	shortShare = 6
	hostShare  = 16
	// Evacuation needs 1/gapsShare of the free blocks in gaps, and a free block for each usedPerFree in use.
	gapsShare   = 4
	usedPerFree = 10
)

// Space is the free space of the data file.
type Space interface {
	Layout() allocator.Counts
	IsFree(r extent.Run) bool
	FreeAround(at extent.Addr) int
	AllocateAt(r extent.Run) bool
	AllocateGaps(n uint32) ([]extent.Run, bool)
	AllocateContiguous(n uint32) ([]extent.Run, bool)
	Unallocate(runs []extent.Run)
}

// Block is a stored block of a chunk.
type Block struct {
	// Number is its position in the chunk.
	Number uint32
	extent.Entry
	// Fixed means that it must stay where it is for now.
	Fixed bool
}

// Stretch has the blocks of an aligned MiB of a chunk.
type Stretch struct {
	// Current are those of the current content, in order. Kept are those that only versions have.
	Current, Kept []Block
}

// Counts are numbers of blocks, by the rule that moves them.
type Counts struct{ Returned, Rewritten, Evacuated int }

// Planner plans the moves of a few stretches.
type Planner struct {
	// Moves are those planned so far. Their new blocks are allocated.
	Moves  []extent.Move
	Counts Counts

	space Space
	// short means that empty areas are short, spare that some may still be taken, and evacuating that more are made.
	short, spare, evacuating bool
}

// NewPlanner returns a Planner for the present state of the free space.
func NewPlanner(space Space) *Planner {
	c := space.Layout()
	p := &Planner{space: space, short: c.Empty*shortShare < c.Free, spare: c.Empty*hostShare > c.Free}
	p.evacuating = p.short && c.Gaps*gapsShare > c.Free && c.Free*usedPerFree > c.Used
	return p
}

// Plan adds the moves of a stretch.
func (p *Planner) Plan(s Stretch) {
	p.planCurrent(s.Current)
	if p.evacuating {
		p.evacuate(s.Kept, allocator.HalfFree)
	}
}

func (p *Planner) planCurrent(blocks []Block) {
	now := addresses(blocks)
	before := fragments(now)
	if before <= returnGain && !p.short {
		return
	}

	returns := findReturns(blocks, p.space)
	then := slices.Clone(now)
	for _, r := range returns {
		for i := range r.to.N {
			then[r.first+int(i)] = r.to.Start + extent.Addr(i)
		}
	}
	after := fragments(then)
	scattered := after > rewriteAbove && (displaced(then)-countFixed(blocks))*100 >= len(blocks)*rewritePercent

	switch {
	case scattered && p.rewrite(blocks):
		p.Counts.Rewritten += len(blocks) - countFixed(blocks)
	case before-after >= returnGain || p.short && after < before:
		for _, r := range returns {
			if p.space.AllocateAt(r.to) {
				p.add(blocks[r.first:], []extent.Run{r.to})
				p.Counts.Returned += int(r.to.N)
			}
		}
	case p.evacuating:
		p.evacuate(blocks, p.leastFree(scattered))
	}
}

// leastFree returns how many free blocks an area needs for current blocks to leave it. Without spare empty areas, fuller
// ones are emptied too, above all by stretches that wait for a rewrite.
func (p *Planner) leastFree(scattered bool) int {
	switch {
	case p.spare:
		return allocator.HalfFree
	case scattered:
		return allocator.SomeFree
	}
	return allocator.AreaBlocks / 4
}

// rewrite moves the blocks to an empty area, and reports whether it could. It leaves gaps for the fixed ones.
func (p *Planner) rewrite(blocks []Block) bool {
	if !p.spare {
		return false
	}
	runs, ok := p.space.AllocateContiguous(uint32(len(blocks)))
	p.add(blocks, runs)
	return ok
}

// evacuate moves the blocks whose areas have at least so many free blocks.
func (p *Planner) evacuate(blocks []Block, free int) {
	blocks = slices.DeleteFunc(slices.Clone(blocks), func(b Block) bool { return b.Fixed || p.space.FreeAround(b.Addr) < free })
	before := len(p.Moves)
	for part := range slices.Chunk(blocks, StretchBlocks) {
		if !p.rewrite(part) {
			runs, _ := p.space.AllocateGaps(uint32(len(part)))
			p.add(part, runs)
		}
	}
	p.Counts.Evacuated += len(p.Moves) - before
}

// add records that the first blocks move to the allocated runs. It frees the places of fixed blocks.
func (p *Planner) add(blocks []Block, runs []extent.Run) {
	for _, r := range runs {
		for i, b := range blocks[:r.N] {
			to := r.Start + extent.Addr(i)
			if b.Fixed {
				p.space.Unallocate([]extent.Run{{Start: to, N: 1}})
			} else {
				p.Moves = append(p.Moves, extent.Move{Block: b.Number, From: b.Entry, To: to})
			}
		}
		blocks = blocks[r.N:]
	}
}

func countFixed(blocks []Block) (n int) {
	for _, b := range blocks {
		if b.Fixed {
			n++
		}
	}
	return n
}

func addresses(blocks []Block) []extent.Addr {
	all := make([]extent.Addr, len(blocks))
	for i, b := range blocks {
		all[i] = b.Addr
	}
	return all
}

// fragments returns the number of runs of consecutive addresses. Unallocated blocks of the chunk do not end a run.
func fragments(all []extent.Addr) (n int) {
	for i, at := range all {
		if i == 0 || at != all[i-1]+1 {
			n++
		}
	}
	return n
}

// displaced estimates how many blocks were written apart from the others. Those are the blocks outside the MiB of the
// file that has the most, and at least one for every two fragments.
func displaced(all []extent.Addr) int {
	least := fragments(all) / 2
	all = slices.Sorted(slices.Values(all))
	first, most := 0, 0
	for i, at := range all {
		for at-all[first] >= StretchBlocks {
			first++
		}
		most = max(most, i-first+1)
	}
	return max(len(all)-most, least)
}

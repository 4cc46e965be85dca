package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// Blocks that were written together have the same shift: the difference between their addresses and their numbers. The
// gaps between them are where the other blocks would be with that shift. A fragment takes the shift of its neighbour if
// more blocks of the stretch have that one than its own, so no block moves back and forth.

// anchorMin is the number of blocks that a shift needs to attract others.
const anchorMin = 16

// fragment is a run of blocks that are consecutive both in the chunk and in the file.
type fragment struct {
	// first is the index of its first block in the stretch's list, and number that block's position in the chunk.
	first  int
	number uint32
	// to is where it lies, or where it returns to.
	to    extent.Run
	fixed bool
}

func (f fragment) shift() int64 { return int64(f.to.Start) - int64(f.number) }

// findReturns returns the fragments that can join a neighbour, with their new addresses. It allocates nothing.
func findReturns(blocks []Block, space Space) []fragment {
	all := split(blocks)
	weight := make(map[int64]uint32, len(all))
	for _, f := range all {
		weight[f.shift()] += f.to.N
	}

	join := func(f, neighbour *fragment) {
		shift := neighbour.shift()
		to := extent.Run{Start: extent.Addr(shift + int64(f.number)), N: f.to.N}
		attracts := weight[shift] >= anchorMin && weight[shift] > weight[f.shift()]
		if attracts && !f.fixed && shift+int64(f.number) > 0 && space.IsFree(to) {
			f.to = to
		}
	}
	for i := 1; i < len(all); i++ {
		join(&all[i], &all[i-1])
	}
	for i := len(all) - 1; i > 0; i-- {
		join(&all[i-1], &all[i])
	}
	return slices.DeleteFunc(all, func(f fragment) bool { return f.to.Start == blocks[f.first].Addr })
}

// split returns the fragments of blocks.
func split(blocks []Block) (all []fragment) {
	for i, b := range blocks {
		if i == 0 || b.Addr != blocks[i-1].Addr+1 || b.Number != blocks[i-1].Number+1 {
			all = append(all, fragment{first: i, number: b.Number, to: extent.Run{Start: b.Addr}})
		}
		f := &all[len(all)-1]
		f.to.N++
		f.fixed = f.fixed || b.Fixed
	}
	return all
}

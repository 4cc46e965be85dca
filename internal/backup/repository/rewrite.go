package repository

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"
)

// A backup uploads unchanged blocks again where their history would make a restore too costly. For each slice of which it
// reads all indexes, it ensures that
//
//  1. every pack is at least a sixth in use, which bounds the bytes that are stored and downloaded;
//  2. the blocks of a window are in at most windowPacksMax packs of earlier backups, which bounds the requests.
//
// Under scattered writes, all packs and windows age at the same rate. Each has a slightly different limit,
// because one backup would otherwise rewrite all of them, and a standby would fall behind.
const windowPacksMax = 120

// sparse reports whether too little of a pack is in use.
func (p *pack) sparse(use int64) bool {
	factor := 4 + 2*float64(p.Salt[0])/256
	return factor*float64(use) < float64(cmp.Or(p.Hashes, p.Size)-headerSize)
}

// blocksToMove returns the blocks of the new index that are in packs of the parent, and must be uploaded again.
func (b *sliceBackup) blocksToMove() []wanted {
	x := &b.survey.same
	use := x.packUse()
	// leave has the packs of the parent, with true for those that are given up.
	leave := map[*pack]bool{}
	for p := range b.old.packUse() {
		leave[p] = b.unusable[p.Name] || p.sparse(use[p])
	}
	var list []wanted
	for first := 0; first < sliceExtents; first += windowExtents {
		window := x[first : first+windowExtents]
		small := packsToMerge(window, leave, windowPacksMax-first/windowExtents*37%(windowPacksMax/2))
		for i, e := range window {
			var blocks uint64
			for _, p := range e.asPieces() {
				if leave[p.pack] || small[p.pack] {
					blocks |= p.used
				}
			}
			if blocks != 0 {
				list = append(list, wanted{first + i, blocks})
			}
		}
	}
	return list
}

// packsToMerge returns the packs that have the fewest blocks of a window, if more than limit packs of the parent would
// stay in use. Half of limit stay.
func packsToMerge(window []*extent, leave map[*pack]bool, limit int) map[*pack]bool {
	blocks := map[*pack]int{}
	for _, e := range window {
		for _, p := range e.asPieces() {
			if left, old := leave[p.pack]; old && !left {
				blocks[p.pack] += bits.OnesCount64(p.used)
			}
		}
	}
	if len(blocks) <= limit {
		return nil
	}
	packs := slices.SortedFunc(maps.Keys(blocks), func(p, q *pack) int {
		return cmp.Or(cmp.Compare(blocks[p], blocks[q]), cmp.Compare(p.Name, q.Name))
	})
	small := map[*pack]bool{}
	for _, p := range packs[:len(packs)-limit/2] {
		small[p] = true
	}
	return small
}

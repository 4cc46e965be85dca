package checker

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// replica is a replica that answers.
type replica struct {
	Applied uint64
	Content *blockstore.Copyset
}

// lost reports whether a block of the chunk is lost, because no replica has its latest content:
//
//	replica   applied   block 5
//	1         61        damaged ┐ the only ones that have applied everything: they cannot tell the content
//	2         61        damaged ┘
//	3         10        good, but older ──► lost; good, and not written after 10 ──► it can be repaired
//
// lost repairs the repairable blocks. So the replicas must not be in
// use meanwhile, and the simulation cannot go on with them.
func lost(ch layout.ChunkID, replicas []replica) bool {
	if len(replicas) == 0 {
		return false
	}
	last := slices.MaxFunc(replicas, func(a, b replica) int { return int(a.Applied) - int(b.Applied) }).Applied
	var full []*blockstore.Copyset
	var lag []replica
	for _, r := range replicas {
		if r.Applied == last {
			full = append(full, r.Content)
		} else {
			lag = append(lag, r)
		}
	}
	for _, b := range damaged(full[0], ch) {
		bad := func(c *blockstore.Copyset) bool { return slices.Contains(damaged(c, ch), b) }
		helps := func(r replica) bool { return helps(r, full[0], ch, b) }
		if !slices.ContainsFunc(full[1:], func(c *blockstore.Copyset) bool { return !bad(c) }) && !slices.ContainsFunc(lag, helps) {
			return true
		}
	}
	return false
}

// damaged lists the damaged blocks of a chunk.
func damaged(c *blockstore.Copyset, ch layout.ChunkID) (blocks []uint32) {
	for at := uint32(0); ; {
		v, err := c.Verify(ch, at)
		if err != nil {
			return blocks
		}
		for _, d := range v.Damaged {
			blocks = append(blocks, d.Block)
		}
		at = v.Next
		if at == 0 {
			return blocks
		}
	}
}

// helps reports whether a block is good in r, and is the version that other has. It repairs the block in other.
func helps(r replica, other *blockstore.Copyset, ch layout.ChunkID, block uint32) bool {
	all, err := other.History().Instances(ch, block)
	if err != nil || len(all) == 0 || all[len(all)-1].Written > r.Applied {
		return false
	}
	data := make([]byte, layout.BlockSize)
	off := block * layout.BlockSize
	_, err = r.Content.Read(ch, off, data, nil)
	return err == nil && other.Repair(ch, off, data) == nil
}

package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Discard gives back the blocks that lie wholly in the range, which then read as zeroes; others keep their data. off
// and length are multiples of 512 bytes. For the owner.
func (c *Copyset) Discard(ch layout.ChunkID, off, length uint32) error {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return err
	}
	if err := c.s.ready(); err != nil {
		return err
	}
	from, n := sp.WholeBlocks()
	if n == 0 {
		return nil
	}
	return c.content.Remap(ch, sp.First+from, n, nil, false)
}

// WriteZeroes makes the range read as zeroes. It gives whole blocks back and writes partial ones like Write. off and
// length are multiples of 512 bytes. For the owner.
func (c *Copyset) WriteZeroes(ch layout.ChunkID, off, length uint32) error {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return err
	}
	if sp.Whole(0) && sp.Whole(sp.N-1) {
		return c.Discard(ch, off, length)
	}
	if err := c.s.ready(); err != nil {
		return err
	}
	ents := make([]extent.Entry, sp.N)
	var taken []extent.Run
	for _, i := range []uint32{0, sp.N - 1} {
		if sp.Whole(i) || ents[i].Addr != 0 {
			continue
		}
		ents[i], err = c.zeroPart(ch, sp, i)
		if err != nil {
			break
		}
		if ents[i].Addr != 0 {
			taken = append(taken, extent.Run{Start: ents[i].Addr, N: 1})
		}
	}
	if err == nil {
		err = c.content.Remap(ch, sp.First, sp.N, ents, true)
	}
	if err != nil {
		c.s.file.TakeBack(taken)
	}
	return err
}

// zeroPart writes block i of a span anew with zeroes in the range; a block that is not allocated stays so.
func (c *Copyset) zeroPart(ch layout.ChunkID, sp extent.Span, i uint32) (extent.Entry, error) {
	var ent [1]extent.Entry
	slot, err := c.content.Lookup(ch, sp.First+i, ent[:])
	if err != nil {
		return extent.Entry{}, err
	}
	c.content.Unpin(slot)
	if ent[0].Addr == 0 {
		return extent.Entry{}, nil
	}
	from, to := sp.Part(i)
	part := extent.Span{First: sp.First + i, N: 1, Head: from, Tail: to}
	zeroes := c.s.fullBlock()
	defer c.s.putBlock(zeroes)
	clear(zeroes[:])
	var e extent.Edges
	defer c.s.putEdges(&e)
	if err := c.merge(ch, part, zeroes[:to-from], &e); err != nil {
		return extent.Entry{}, err
	}
	var few [1]extent.Run
	runs, err := c.s.allocate(1, few[:0])
	if err != nil {
		return extent.Entry{}, err
	}
	// A single block is deferred even if the bound is reached.
	c.s.file.Defer(runs[0].Start, e.Head[:], c.content.Seq())
	return extent.Entry{Addr: runs[0].Start, CRC: e.HeadCRC}, nil
}

// DeleteVolume gives back all blocks of the volume in this copyset, those of its versions too. It costs little, however
// large the volume is: its blocks are looked up later (content.Trash). For the owner.
func (c *Copyset) DeleteVolume(v layout.VolumeID) error {
	if err := c.s.ready(); err != nil {
		return err
	}
	return c.content.DeleteVolume(v)
}

package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Discard deallocates the blocks that are entirely within the range, which then read as zeroes. Partly covered blocks
// keep their data. off and length must be multiples of 512 bytes. Owner only.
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

// WriteZeroes makes the range read as zeroes. It deallocates whole blocks and writes partial ones like Write. off and
// length must be multiples of 512 bytes. Owner only.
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
		c.s.file.Unallocate(taken)
	}
	return err
}

// zeroPart rewrites block i of a span with the covered part zeroed. An unallocated block stays unallocated.
func (c *Copyset) zeroPart(ch layout.ChunkID, sp extent.Span, i uint32) (extent.Entry, error) {
	var ent [1]extent.Entry
	slot, err := c.content.Lookup(ch, sp.First+i, ent[:])
	if err != nil {
		return extent.Entry{}, err
	}
	c.content.Unpin(slot)
	if ent[0].Addr == 0 {
		return extent.Entry{}, checkLost(ent[:])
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
	// A single block is deferred even if the limit has been reached.
	c.s.file.Defer(runs[0].Start, e.Head[:], c.content.Seq())
	return extent.Entry{Addr: runs[0].Start, CRC: e.HeadCRC}, nil
}

// DeleteVolume frees all blocks of the volume in this copyset, including those of its versions. It is cheap for any
// volume size, because the blocks are looked up later. Owner only.
func (c *Copyset) DeleteVolume(v layout.VolumeID) error {
	if err := c.s.ready(); err != nil {
		return err
	}
	return c.content.DeleteVolume(v)
}

package blockstore

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// fewBlocks is the number of blocks up to which a read does not allocate.
const fewBlocks = 9

// Read fills dst with the bytes at off, verifying each block. off and len(dst) must be multiples of 512 bytes.
// Unallocated blocks read as zeroes. Read appends the CRC32C of each fully covered block to crcs and returns the
// result. After any error, including *ChecksumError and ErrLost, the content of dst is undefined.
func (c *Copyset) Read(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32) ([]uint32, error) {
	sp, err := extent.NewSpan(off, len(dst))
	if err != nil {
		return crcs, err
	}
	var few [fewBlocks]extent.Entry
	ents := few[:min(sp.N, fewBlocks)]
	if sp.N > fewBlocks {
		p := c.s.entries.Get().(*[]extent.Entry)
		defer c.s.entries.Put(p)
		if cap(*p) < int(sp.N) {
			*p = make([]extent.Entry, sp.N)
		}
		ents = (*p)[:sp.N]
	}
	slot, err := c.content.Lookup(ch, sp.First, ents)
	if err != nil {
		return crcs, err
	}
	defer c.content.Unpin(slot)
	if err := checkLost(ents); err != nil {
		return crcs, err
	}
	if err := c.s.file.ReadSpan(c.ID(), ch, sp, ents, dst); err != nil {
		return crcs, err
	}
	from, n := sp.WholeBlocks()
	return appendCRCs(crcs, ents[from:from+n]), nil
}

// ReadCached is Read for a caller that must not wait for the disk. It serves up to 32 KiB of whole blocks whose data
// and extent maps are in memory. For any other read, and after any error, it returns false and crcs unchanged, and the
// content of dst is undefined. Read then has the result.
func (c *Copyset) ReadCached(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32) ([]uint32, bool) {
	sp, err := extent.NewSpan(off, len(dst))
	if err != nil || sp.N >= fewBlocks || len(dst) != int(sp.N)*layout.BlockSize {
		return crcs, false
	}
	var few [fewBlocks]extent.Entry
	ents := few[:sp.N]
	slot, ok := c.content.LookupCached(ch, sp.First, ents)
	if !ok {
		return crcs, false
	}
	defer c.content.Unpin(slot)
	if checkLost(ents) != nil || !c.s.file.ReadCached(ents, dst) {
		return crcs, false
	}
	return appendCRCs(crcs, ents), true
}

// edgeBuffers holds the buffers of CheckPartialBlocks.
var edgeBuffers = sync.Pool{New: func() any { return new([2 * layout.BlockSize]byte) }}

// CheckPartialBlocks reads the blocks that a range covers only partly, and returns the error that Read has for them.
func (c *Copyset) CheckPartialBlocks(ch layout.ChunkID, off, length uint32) error {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return err
	}
	buf := edgeBuffers.Get().(*[2 * layout.BlockSize]byte)
	defer edgeBuffers.Put(buf)
	var crcs [2]uint32
	for _, edge := range sp.PartialBlocks() {
		if edge.N > 0 && err == nil {
			_, err = c.Read(ch, edge.First*layout.BlockSize, buf[:edge.N*layout.BlockSize], crcs[:0])
		}
	}
	return err
}

// Prefetch starts reading the first 32 KiB of a range into the page cache, so that one goroutine can have several reads
// in flight. It may wait for the index. It is only a hint: Read reports the errors.
func (c *Copyset) Prefetch(ch layout.ChunkID, off, length uint32) {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return
	}
	var few [fewBlocks]extent.Entry
	ents := few[:min(sp.N, fewBlocks)]
	slot, err := c.content.Lookup(ch, sp.First, ents)
	if err != nil {
		return
	}
	// The pin keeps the blocks from being rewritten until their pages are in the cache, where a direct write drops them.
	defer c.content.Unpin(slot)
	c.s.file.PrefetchRuns(ents)
}

// appendCRCs appends the checksums of the entries' blocks. An unallocated block has the checksum of zeroes.
func appendCRCs(crcs []uint32, ents []extent.Entry) []uint32 {
	for _, e := range ents {
		if e.Addr == 0 {
			e.CRC = extent.ZeroCRC
		}
		crcs = append(crcs, e.CRC)
	}
	return crcs
}

// FindChunks reports for n chunks from first on whether they may have allocated, inherited or lost blocks. It is much
// cheaper than Allocated, and may report an empty chunk too.
func (c *Copyset) FindChunks(first layout.ChunkID, n uint32) ([]bool, error) {
	return c.content.FindChunks(first, n)
}

// FindChunksCached is FindChunks for a caller that must not wait for the disk. If it returns nil, FindChunks has the result.
func (c *Copyset) FindChunksCached(first layout.ChunkID, n uint32) []bool {
	return c.content.FindChunksCached(first, n)
}

// Allocated appends the allocation status of the range to runs, as alternating allocated and unallocated runs that
// cover it, and returns the result. Lost blocks count as allocated. off and length must be multiples of 512 bytes.
func (c *Copyset) Allocated(ch layout.ChunkID, off, length uint32, runs []layout.Run) ([]layout.Run, error) {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return runs, err
	}
	const step = 4096 // blocks looked up at a time
	ents := make([]extent.Entry, min(sp.N, step))
	start := len(runs)
	for i := uint32(0); i < sp.N; i += step {
		part := ents[:min(step, sp.N-i)]
		slot, err := c.content.Lookup(ch, sp.First+i, part)
		if err != nil {
			return runs[:start], err
		}
		c.content.Unpin(slot)
		for j, e := range part {
			from, to := sp.Part(i + uint32(j))
			allocated := e.Addr != 0 || e.Lost
			if k := len(runs) - 1; k >= start && runs[k].Allocated == allocated {
				runs[k].Length += to - from
				continue
			}
			runs = append(runs, layout.Run{
				Offset: (sp.First+i+uint32(j))*layout.BlockSize + from, Length: to - from, Allocated: allocated,
			})
		}
	}
	return runs, nil
}

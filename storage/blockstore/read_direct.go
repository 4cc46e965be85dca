package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// NewReadQueue returns a queue for the reads that Locate has found. It returns nil if the file system has none. The queue
// must have ended before the store is closed.
func (s *Store) NewReadQueue() vfs.ReadQueue { return s.file.NewReadQueue() }

// Located is a short range of the data file, which its holder reads with direct I/O. Its blocks are pinned, and so keep their
// content until Finish, even if they are overwritten, freed or moved.
type Located struct {
	// Offset is the position in the data file.
	Offset int64

	c    *Copyset
	slot int
	ents [fewBlocks]extent.Entry
	n    uint32
}

// Locate prepares a read of up to 32 KiB for which ReadCached has returned false. Unless wait is set, it never waits for the
// index. If it returns false, the read should go through the page cache, or has failed, and Read has the result.
func (c *Copyset) Locate(ch layout.ChunkID, off, length uint32, wait bool, at *Located) bool {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil || sp.N >= fewBlocks || length != sp.N*layout.BlockSize {
		return false
	}
	ents := at.ents[:sp.N]
	var ok bool
	if wait {
		at.slot, err = c.content.Lookup(ch, sp.First, ents)
		ok = err == nil
	} else {
		at.slot, ok = c.content.LookupCached(ch, sp.First, ents)
	}
	if !ok {
		return false
	}
	// With wait, ReadCached may have ended at the extent map, before it asked the page cache.
	if checkLost(ents) != nil || wait && c.s.file.Cached(ents) || !c.s.file.ChooseDirect(ents) {
		c.content.Unpin(at.slot)
		return false
	}
	at.Offset, at.c, at.n = int64(ents[0].Addr)*layout.BlockSize, c, sp.N
	return true
}

// Finish unpins the blocks. If r has read them, and they match their checksums, it appends those to crcs. Otherwise it returns
// false, and Read finds the block to repair.
func (l *Located) Finish(r *vfs.Range, crcs []uint32) ([]uint32, bool) {
	l.c.content.Unpin(l.slot)
	l.c = nil
	all := appendCRCs(crcs, l.ents[:l.n])
	if r.Err != nil || layout.VerifyBlocks(r.Data, all[len(crcs):]) >= 0 {
		return crcs, false
	}
	return all, true
}

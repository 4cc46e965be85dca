package disk

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ReadBulk reads and verifies blocks from anywhere in the file into p. Unallocated ones read as zeroes. It calls bad for
// each block that is damaged, with its read error if it had one. If bad returns an error, ReadBulk returns it with the
// number of blocks before that one.
//
// It bypasses the page cache if the file system allows, so it sees what is on disk and evicts nothing. Blocks that lie
// close together take one read, and all reads are in flight together. An aligned p saves a copy.
func (b *File) ReadBulk(ents []extent.Entry, p []byte, bad func(i int, err error) error) (int, error) {
	return b.readBulk(forBackground, ents, p, bad)
}

func (b *File) readBulk(why purpose, ents []extent.Entry, p []byte, bad func(i int, err error) error) (int, error) {
	r := b.newReads(why)
	defer r.free()
	missing := r.run(ents, p)
	for i := 0; i < len(ents); {
		n := slices.Index(missing[i:], true)
		var err error
		switch n {
		case -1:
			n = len(ents) - i
		case 0:
			n = 1
			err = b.readBlock(why, ents[i].Addr, blocksAt(p, i, 1))
		}
		if err == nil {
			k := firstMismatch(ents[i:i+n], blocksAt(p, i, n))
			if k < 0 {
				i += n
				continue
			}
			i += k
		}
		if err := bad(i, err); err != nil {
			return i, err
		}
		i++
	}
	return len(ents), nil
}

// ReadRuns reads the blocks of runs as ReadBulk does, but does not verify them. It returns the file's errors unwrapped.
func (b *File) ReadRuns(runs []extent.Run, p []byte) error {
	ents := make([]extent.Entry, 0, extent.CountBlocks(runs))
	for _, run := range runs {
		for k := range extent.Addr(run.N) {
			ents = append(ents, extent.Entry{Addr: run.Start + k})
		}
	}
	r := b.newReads(forBackground)
	defer r.free()
	for i, missing := range r.run(ents, p) {
		if !missing {
			continue
		}
		if err := b.ReadBlock(ents[i].Addr, blocksAt(p, i, 1)); err != nil {
			return err
		}
	}
	return nil
}

// ReadBlock is like Read for one block, but bypasses the page cache if the file system allows.
func (b *File) ReadBlock(at extent.Addr, p []byte) error { return b.readBlock(forBackground, at, p) }

func (b *File) readBlock(why purpose, at extent.Addr, p []byte) error {
	return b.eachStored(at, p, func(at extent.Addr, p []byte) error {
		buf := buffer()
		defer buffers.Put(buf)
		aligned := blocksAt(*buf, 0, 1)
		err := b.readDisk(why, at, aligned)
		if err != nil {
			b.unreadable.add(at)
		}
		copy(p, aligned)
		return err
	})
}

// blocksAt returns n blocks of p, from block i on.
func blocksAt(p []byte, i, n int) []byte { return p[i*layout.BlockSize : (i+n)*layout.BlockSize] }

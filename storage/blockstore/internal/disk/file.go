package disk

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"math"
	"path"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// File is the data file, with block allocation and the deferred blocks that stay in memory until Flush.
type File struct {
	space
	deferred deferredBlocks
	recent   recentReads
}

// NewFile returns the data file in dir, which must then be formatted or opened. The sizes are in bytes. writers is the
// number of concurrent writes in a flush.
func NewFile(fs vfs.FS, dir string, capacity, reserve, growStep int64, writers int) *File {
	b := &File{}
	b.raw = raw{fs: fs, dir: dir, writers: writers}
	b.reserve, b.growStep = reserve, growStep
	b.alloc.SetLimit(math.MaxUint64)
	if capacity > 0 {
		b.bound(capacity / layout.BlockSize)
	}
	return b
}

// Open opens the data file, checks that it belongs to store, and initializes the allocator with all blocks but the
// header free.
func (b *File) Open(store [16]byte) error {
	f, err := b.fs.Open(path.Join(b.dir, BlocksName), vfs.ReadWrite|vfs.Random)
	if err != nil {
		return damagedIf(errors.Is(err, fs.ErrNotExist), "blocks", err)
	}
	b.f = f
	var h [blocksHeader]byte
	if _, err := f.ReadAt(h[:], 0); err != nil {
		return damagedIf(errors.Is(err, io.EOF), "blocks: header", err)
	}
	switch v := binary.LittleEndian.Uint16(h[8:]); {
	case string(h[:8]) != blocksMagic:
		return &extent.CorruptError{What: "blocks: the header is damaged"}
	case v != blocksVersion:
		return &extent.VersionError{What: "blocks", Have: uint32(v), Knows: blocksVersion}
	case binary.LittleEndian.Uint32(h[32:]) != extent.Checksum(h[:32]):
		return &extent.CorruptError{What: "blocks: the header is damaged"}
	case [16]byte(h[16:32]) != store:
		return &extent.CorruptError{What: "blocks: the file belongs to another store"}
	}
	size, err := f.Size()
	if err != nil {
		return &IOError{Op: "open", Err: err}
	}
	if err := b.openDirect(); err != nil {
		return err
	}
	b.alloc.Extend(extent.Addr(size / layout.BlockSize))
	if !b.alloc.Reserve(0, 1) {
		return &extent.CorruptError{What: "blocks: the file is shorter than its header"}
	}
	return nil
}

// damagedIf wraps an error from opening a file as corruption if damaged is set, and otherwise as an I/O error.
func damagedIf(damaged bool, what string, err error) error {
	if damaged {
		return &extent.CorruptError{What: what, Err: err}
	}
	return &IOError{Op: "open", Err: err}
}

// Release frees pending blocks. If give is set, it returns the disk space of long runs to the file system.
func (b *File) Release(runs []extent.Run, give bool) {
	b.deferred.drop(runs)
	b.turnover.Add(int64(extent.CountBlocks(runs)))
	runs = b.alloc.Leave(runs)
	if !give {
		b.alloc.Release(runs, true)
		return
	}
	for i, r := range runs {
		if r.N >= punchMin && b.punch(r) {
			b.alloc.ReleaseHole(r)
		} else {
			b.alloc.Release(runs[i:i+1], true)
		}
	}
}

// Unallocate frees allocated blocks that neither the index nor any reader has seen.
func (b *File) Unallocate(runs []extent.Run) {
	b.deferred.drop(runs)
	b.alloc.Release(runs, false)
}

// Prefetch announces a read of n blocks starting at at, so that the disk reads the fragments of a range in parallel. It
// skips deferred blocks.
func (b *File) Prefetch(at extent.Addr, n uint32) {
	p, ok := b.f.(vfs.Prefetcher)
	if !ok {
		return
	}
	for n > 0 {
		here, absent := b.deferred.span(at, n)
		if absent > 0 {
			p.Prefetch(int64(at+extent.Addr(here))*layout.BlockSize, int64(absent)*layout.BlockSize)
		}
		at += extent.Addr(here + absent)
		n = n - here - absent
	}
}

// Read fills p with whole blocks. It returns the file's errors unwrapped.
func (b *File) Read(at extent.Addr, p []byte) error { return b.eachStored(at, p, b.readFile) }

// eachStored copies the deferred blocks from at on into p, and calls read for each other part of p until it fails.
func (b *File) eachStored(at extent.Addr, p []byte, read func(extent.Addr, []byte) error) error {
	if b.deferred.bytes.Load() == 0 {
		return read(at, p)
	}
	for len(p) > 0 {
		// Absent blocks are already in the file, and stay in place while the caller may read them.
		here, absent := b.deferred.read(at, p)
		p = p[here*layout.BlockSize:]
		at += extent.Addr(here)
		if absent > 0 {
			n := absent * layout.BlockSize
			if err := read(at, p[:n]); err != nil {
				return err
			}
			p = p[n:]
			at += extent.Addr(absent)
		}
	}
	return nil
}

package blockstore

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// sendParts passes an image to an installer in parts.
func sendParts(im *Image, in *Installer, short bool) error {
	var p ImagePart
	defer p.Free()
	for {
		err := im.NextPart(&p, short)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = in.WritePart(p.Frames, p.Data)
		}
		if err != nil {
			return err
		}
	}
}

// tracedFS records the I/O on a data file, and fails the reads that include the byte at bad.
type tracedFS struct {
	vfs.FS
	direct, buffered int
	writes           atomic.Int64 // a checkpoint writes in parallel
	// last is the offset of the last direct read.
	bad, last int64
}

type tracedFile struct {
	vfs.File
	fs     *tracedFS
	direct bool
}

func (f *tracedFS) Open(name string, flags vfs.OpenFlags) (vfs.File, error) {
	file, err := f.FS.Open(name, flags)
	if err != nil || name != testDir+"/blocks" {
		return file, err
	}
	return &tracedFile{file, f, flags&vfs.Direct != 0}, nil
}

func (f *tracedFile) ReadAt(p []byte, off int64) (int, error) {
	switch {
	case f.fs.bad != 0 && off <= f.fs.bad && f.fs.bad < off+int64(len(p)):
		return 0, syscall.EIO
	case f.direct:
		f.fs.direct++
		f.fs.last = off
	default:
		f.fs.buffered++
	}
	return f.File.ReadAt(p, off)
}

func (f *tracedFile) WriteAt(p []byte, off int64) (int, error) {
	f.fs.writes.Add(1)
	return f.File.WriteAt(p, off)
}

func (f *tracedFS) reset() { *f = tracedFS{FS: f.FS} }

// openTraced returns a store whose data file is traced.
func openTraced(t *testing.T) (*Store, *tracedFS) {
	t.Helper()
	d := newDisk(t)
	d.opts.GrowStep = 16 << 20
	fs := &tracedFS{FS: d.fs}
	fs.reset()
	s, err := d.tryOpen(fs)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s, fs
}

// spaced writes data to a new copyset 1 in the given order of blocks, with gap blocks of copyset 2 after each.
func spaced(t *testing.T, s *Store, data []byte, order []int, gap int) *Copyset {
	t.Helper()
	c, other := create(t, s, 1), create(t, s, 2)
	for k, i := range order {
		mustWrite(t, c, chunk0, uint32(i*layout.BlockSize), data[i*layout.BlockSize:(i+1)*layout.BlockSize])
		if gap > 0 {
			mustWrite(t, other, chunk0, uint32(k*gap*layout.BlockSize), data[:gap*layout.BlockSize])
		}
	}
	mustCommit(t, s, c.Freeze(nil), other.Freeze(nil))
	return c
}

func transfer(t *testing.T, c *Copyset, to *Store) (*Copyset, error) {
	t.Helper()
	im, err := c.Image(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	in, err := to.NewInstaller(1)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Abort()
	if err := sendParts(im, in, false); err != nil {
		return nil, err
	}
	return in.Finish()
}

// TestImageIO: blocks that lie close together are read in a few large reads, and none through the page cache.
// The receiver writes 1 MiB at a time.
func TestImageIO(t *testing.T) {
	const blocks = 256
	data := pattern(1, blocks*layout.BlockSize)
	shuffled := rand.New(rand.NewPCG(1, 2)).Perm(blocks)
	for name, x := range map[string]struct {
		order     []int
		gap       int
		directMax int
	}{
		"in order":   {slices.Sorted(slices.Values(shuffled)), 0, 2},
		"shuffled":   {shuffled, 0, 2},
		"small gaps": {shuffled, 1, 3},
		"far apart":  {shuffled, 6, blocks},
	} {
		t.Run(name, func(t *testing.T) {
			from, source := openTraced(t)
			c := spaced(t, from, data, x.order, x.gap)
			to, destination := openTraced(t)
			source.reset()
			destination.reset()
			got, err := transfer(t, c, to)
			if err != nil {
				t.Fatal(err)
			}
			if source.direct > x.directMax || source.buffered > 0 || destination.writes.Load() > 2 {
				t.Errorf("reads: %d direct, %d others; %d writes", source.direct, source.buffered, destination.writes.Load())
			}
			mustRead(t, got, chunk0, 0, data)
		})
	}
}

// TestImageBadSector: an unreadable block fails the image only if it belongs to it, and the error names it for the repair.
func TestImageBadSector(t *testing.T) {
	const blocks = 100
	data := pattern(1, blocks*layout.BlockSize)
	order := rand.New(rand.NewPCG(1, 2)).Perm(blocks)
	from, fs := openTraced(t)
	c := spaced(t, from, data, order, 1)
	to, _ := openTraced(t)
	if _, err := transfer(t, c, to); err != nil {
		t.Fatal(err)
	}
	failed := 0
	first := fs.last
	for at := range int64(6) {
		fs.bad = first + at*layout.BlockSize
		var want, got *ChecksumError
		_, readErr := c.Read(chunk0, 0, make([]byte, len(data)), nil)
		_, err := transfer(t, c, to)
		if errors.As(readErr, &want) != errors.As(err, &got) || want == nil && err != nil ||
			want != nil && (got.Block != want.Block || got.Chunk != chunk0 || !errors.Is(got.Err, syscall.EIO)) {
			t.Errorf("block %d of a read: a read gets %v, the image %v", at, readErr, err)
		}
		if err != nil {
			failed++
		}
	}
	if failed != 3 {
		t.Errorf("%d of 6 images failed, but every second block is in a gap", failed)
	}
}

// TestDamagedPart: a part that is cut, extended or altered anywhere is rejected, and its blocks are freed.
func TestDamagedPart(t *testing.T) {
	_, c := sample(t)
	im, err := c.Image([]byte("state"))
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	var p ImagePart
	defer p.Free()
	if err := im.NextPart(&p, false); err != nil {
		t.Fatal(err)
	}
	s := newDisk(t).open(t)
	try := func(frames, data []byte) error {
		in, err := s.NewInstaller(1)
		if err != nil {
			t.Fatal(err)
		}
		defer in.Abort()
		return errors.Join(in.WritePart(frames, data), in.Sync())
	}
	flipped := func(b []byte, i int) []byte { b = bytes.Clone(b); b[i] ^= 1; return b }
	rejected := func(what string, i int, frames, data []byte) {
		if err := try(frames, data); !errors.As(err, new(*ImageError)) {
			t.Errorf("%s at %d: %v", what, i, err)
		}
	}
	for i := range p.Frames {
		rejected("frames cut", i, p.Frames[:i], p.Data)
		rejected("frames altered", i, flipped(p.Frames, i), p.Data)
	}
	for i := 0; i < len(p.Data); i += layout.BlockSize / 2 {
		rejected("data cut", i, p.Frames, p.Data[:i])
		rejected("data altered", i, p.Frames, flipped(p.Data, i))
	}
	rejected("data extended", len(p.Data), p.Frames, append(bytes.Clone(p.Data), make([]byte, layout.BlockSize)...))
	if err := try(p.Frames, p.Data); err != nil || s.Space().Incoming != 0 || s.file.Counts().Used > 1 {
		t.Errorf("the intact part: %v; afterwards %+v", err, s.file.Counts())
	}
}

package blockstore

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// readFS records how the data file is read, and plays its page cache.
type readFS struct {
	vfs.FS
	// cached is the answer of the page cache. noBatch refuses batches, and batchErr fails their last range.
	cached, noBatch bool
	batchErr        error
	// batches has the number of ranges of each batch, and waits counts the other reads that may wait.
	batches []int
	waits   int
}

type readFSFile struct {
	vfs.File
	fs *readFS
}

func (r *readFS) Open(name string, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := r.FS.Open(name, flags)
	if err != nil || path.Base(name) != disk.BlocksName {
		return f, err
	}
	return &readFSFile{f, r}, nil
}

func (f *readFSFile) Cached(_, _ int64) bool { return f.fs.cached }

func (f *readFSFile) ReadCached(p []byte, off int64) bool {
	return f.fs.cached && vfs.ReadCached(f.File, p, off)
}

func (f *readFSFile) ReadAt(p []byte, off int64) (int, error) {
	f.fs.waits++
	return f.File.ReadAt(p, off)
}

func (f *readFSFile) ReadBatch(ranges []vfs.Range) bool {
	if f.fs.noBatch || !vfs.ReadBatch(f.File, ranges) {
		return false
	}
	f.fs.batches = append(f.fs.batches, len(ranges))
	if f.fs.batchErr != nil {
		last := &ranges[len(ranges)-1]
		clear(last.Data)
		last.Err = f.fs.batchErr
	}
	return true
}

// mixedChunk returns a copyset whose first 64 blocks have five fragments in the file, a hole and a deferred block.
func mixedChunk(t *testing.T, d *testDisk, fs vfs.FS) (*Copyset, []byte) {
	t.Helper()
	s, err := d.tryOpen(fs)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	c := create(t, s, 1)
	want := pattern(1, 64*layout.BlockSize)
	mustWrite(t, c, chunk0, 0, want)
	overwrite := func(i int) {
		p := want[i*layout.BlockSize:][:layout.BlockSize]
		copy(p, pattern(uint64(i), layout.BlockSize))
		mustWrite(t, c, chunk0, uint32(i*layout.BlockSize), p)
	}
	overwrite(5)
	if err := c.Discard(chunk0, 20*layout.BlockSize, 2*layout.BlockSize); err != nil {
		t.Fatal(err)
	}
	clear(want[20*layout.BlockSize : 22*layout.BlockSize])
	mustCommit(t, s, c.Freeze(nil))
	overwrite(40)
	return c, want
}

// TestDirectRead: a large cold read is one batch, which reads across the gaps. Cached and small reads are not, and neither is
// one for which batches do not work.
func TestDirectRead(t *testing.T) {
	for name, tc := range map[string]struct {
		fs            readFS
		reads, blocks int
		batches       []int
		single        bool
	}{
		"cold":        {readFS{}, 1, 64, []int{1}, false},
		"repeated":    {readFS{}, 2, 64, []int{1, 1}, false},
		"cached":      {readFS{cached: true}, 1, 64, nil, true},
		"small":       {readFS{}, 1, 31, nil, true},
		"no batches":  {readFS{noBatch: true}, 1, 64, nil, true},
		"sector size": {readFS{batchErr: syscall.EINVAL}, 1, 64, []int{1}, true},
		"transient":   {readFS{batchErr: syscall.EIO}, 1, 64, []int{1}, true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t)
			fs := &tc.fs
			fs.FS = d.fs
			c, want := mixedChunk(t, d, fs)
			fs.waits = 0
			for range tc.reads {
				got := vfs.Aligned(tc.blocks * layout.BlockSize)
				copy(got, pattern(99, len(got)))
				if crcs, err := c.Read(chunk0, 0, got, nil); err != nil || !bytes.Equal(got, want[:len(got)]) || !slices.Equal(crcs, blockCRCs(got)) {
					t.Fatalf("wrong bytes or checksums: %v", err)
				}
			}
			if !slices.Equal(fs.batches, tc.batches) || fs.waits > 0 != tc.single {
				t.Errorf("batches %v, and %d other reads", fs.batches, fs.waits)
			}
		})
	}
}

// TestReadOfBase: the page cache serves what a clone inherits, but neither its own blocks nor a version.
func TestReadOfBase(t *testing.T) {
	d := newDisk(t)
	fs := &readFS{FS: d.fs}
	c, want := mixedChunk(t, d, fs)
	clone := layout.ChunkID{Volume: chunk0.Volume + 1, Index: chunk0.Index}
	check(t, c.History().Take(chunk0.Volume, 1))
	check(t, c.History().Rebase(clone.Volume, 2, layout.Base{Volume: chunk0.Volume, Version: 1}))
	expect := func(what string, batches int) {
		t.Helper()
		if len(fs.batches) != batches {
			t.Errorf("%s: batches %v", what, fs.batches)
		}
		fs.batches = nil
	}
	mustWrite(t, c, clone, 0, want[:layout.BlockSize])
	mustRead(t, c, clone, 0, want)
	expect("mostly inherited", 0)

	mustWrite(t, c, clone, 0, want[:48*layout.BlockSize])
	mustRead(t, c, clone, 0, want)
	expect("mostly overwritten", 1)

	fs.cached = true
	got := make([]byte, 2*layout.BlockSize)
	if _, err := c.History().Read(1, chunk0, 0, got, nil); err != nil || !bytes.Equal(got, want[:len(got)]) {
		t.Errorf("wrong bytes in the version: %v", err)
	}
	expect("a version", 1)
}

// TestDirectReadFindsDamage: an unreadable or changed block in any fragment is named, so that it is repaired.
func TestDirectReadFindsDamage(t *testing.T) {
	for _, block := range []uint32{0, 5, 30, 63} {
		for _, unreadable := range []bool{false, true} {
			d := newDisk(t)
			bad := int64(-1)
			fs := &readFS{FS: vfstest.NewFault(d.fs, func(op vfstest.Op) vfstest.Fault {
				switch {
				case op.Kind != vfstest.OpReadAt || bad < op.Offset || bad >= op.Offset+op.Length:
					return vfstest.Fault{}
				case unreadable:
					return vfstest.Fault{Err: syscall.EIO}
				}
				return vfstest.Fault{Flip: []int64{8 * (bad - op.Offset)}}
			})}
			c, want := mixedChunk(t, d, fs)
			bad = int64(addrOf(t, c, chunk0, block)) * layout.BlockSize
			var sum *ChecksumError
			_, err := c.Read(chunk0, 0, vfs.Aligned(len(want)), nil)
			if !errors.As(err, &sum) || sum.Block != block || errors.Is(err, syscall.EIO) != unreadable || len(fs.batches) != 1 {
				t.Fatalf("block %d, unreadable %v: %v after the batches %v", block, unreadable, err, fs.batches)
			}
			if err := c.Repair(chunk0, block*layout.BlockSize, want[block*layout.BlockSize:][:layout.BlockSize]); err != nil {
				t.Fatal(err)
			}
			mustRead(t, c, chunk0, 0, want)
		}
	}
}

// TestReadCached: it returns what Read does if the data and the leaf are in memory, and never reads the disk.
func TestReadCached(t *testing.T) {
	d := newDisk(t)
	fs := &readFS{FS: d.fs}
	c, want := mixedChunk(t, d, fs)
	check := func(why string, first, n int, hit bool) {
		t.Helper()
		fs.waits = 0
		got := pattern(99, n*layout.BlockSize)
		crcs, ok := c.ReadCached(chunk0, uint32(first*layout.BlockSize), got, nil)
		if ok != hit || fs.waits > 0 || ok && (!bytes.Equal(got, want[first*layout.BlockSize:][:len(got)]) || !slices.Equal(crcs, blockCRCs(got))) {
			t.Errorf("%s: hit %v after %d disk reads, or wrong bytes", why, ok, fs.waits)
		}
	}
	check("cold", 0, 1, false)
	check("a hole", 20, 2, true)
	check("deferred", 40, 1, true)
	check("deferred and cold", 40, 2, false)
	fs.cached = true
	for first := range 64 - 8 {
		check("cached", first, 8, true)
	}
	d.flip(t, addrOf(t, c, chunk0, 7))
	check("damaged", 4, 8, false)
	mustCommit(t, c.s, c.Freeze(nil))
	for i := range uint32(64) { // evicts the leaf
		mustWrite(t, c, layout.ChunkID{Volume: chunk0.Volume, Index: 100 + i}, 0, want[:layout.BlockSize])
		mustCommit(t, c.s, c.Freeze(nil))
	}
	check("the leaf is in the index", 0, 1, false)
	mustRead(t, c, chunk0, 0, want[:layout.BlockSize])
	check("the leaf is loaded", 0, 1, true)
}

// BenchmarkColdRead reads 1 MiB at a time from the disk of the temporary directory, after a share of the blocks was
// overwritten in pieces of up to 4 or 64 KiB.
func BenchmarkColdRead(b *testing.B) {
	for _, x := range []struct{ percent, blocksMax int }{{0, 1}, {5, 1}, {50, 1}, {10, 16}, {25, 16}} {
		dir := b.TempDir()
		fillFragmented(b, dir, x.percent, x.blocksMax)
		b.Run(fmt.Sprintf("overwritten=%d%%/KiB=%d", x.percent, 4*x.blocksMax), func(b *testing.B) {
			dst := vfs.Aligned(1 << 20)
			var used time.Duration
			b.SetBytes(coldMiB << 20)
			for range b.N {
				used += readCold(b, dir, dst)
			}
			b.ReportMetric(float64(used.Microseconds())/float64(b.N*coldMiB), "cpu-µs/MiB")
		})
	}
}

const coldMiB = 64

func fillFragmented(b *testing.B, dir string, percent, blocksMax int) {
	s, err := Open(vfs.OS(), dir, testID, Options{})
	if err != nil {
		b.Fatal(err)
	}
	c := create(b, s, 1)
	data := pattern(1, 1<<20)
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range uint32(coldMiB) {
		mustWrite(b, c, chunk0, i<<20, data)
	}
	left := coldMiB * 256 * percent / 100
	for _, i := range rng.Perm(coldMiB*256 - blocksMax) {
		if left <= 0 {
			break
		}
		n := 1 + rng.IntN(blocksMax)
		mustWrite(b, c, chunk0, uint32(i)*layout.BlockSize, data[:n*layout.BlockSize])
		left -= n
	}
	mustCommit(b, s, c.Freeze(nil))
	if err := s.Close(); err != nil {
		b.Fatal(err)
	}
}

// readCold opens the store with an empty page cache, reads all of it, and returns the CPU time of the reads.
func readCold(b *testing.B, dir string, dst []byte) time.Duration {
	b.StopTimer()
	f, err := os.Open(path.Join(dir, disk.BlocksName))
	if err != nil {
		b.Fatal(err)
	}
	if err := errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()); err != nil {
		b.Fatal(err)
	}
	s, err := Open(vfs.OS(), dir, testID, Options{})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close() //nolint:errcheck // only read
	c, err := s.Copyset(1)
	if err != nil {
		b.Fatal(err)
	}
	var before, after syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &before) // never fails
	b.StartTimer()
	defer b.StopTimer()
	for i := range uint32(coldMiB) {
		if _, err := c.Read(chunk0, i<<20, dst, nil); err != nil {
			b.Fatal(err)
		}
	}
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &after)
	return time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
}

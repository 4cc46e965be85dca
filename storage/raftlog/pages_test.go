package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

const pagedFileSize = 4 << 20

// TestPageWriter appends pieces of all lengths, goes on after a reopen now and then, and compares the file with what was
// written: with direct I/O, without, and where it is refused at the first write only.
func TestPageWriter(t *testing.T) {
	for name, refuse := range map[string]struct {
		kind vfstest.OpKind
		err  error
	}{
		"direct": {}, "none": {vfstest.OpOpen, syscall.EINVAL}, "refused": {vfstest.OpWriteAt, syscall.EINVAL}, "no descriptor": {vfstest.OpOpen, syscall.EMFILE},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfstest.NewMem()
			// Only what the writer opens itself is refused.
			fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
				if op.Kind == vfstest.OpWriteAt && (op.Length%pageSize != 0 || op.Offset%pageSize != 0) {
					t.Errorf("a write of %d bytes at %d", op.Length, op.Offset)
				}
				if op.Kind == refuse.kind {
					return vfstest.Fault{Err: refuse.err}
				}
				return vfstest.Fault{}
			})
			f := newPagedFile(t, mem)
			rng := rand.New(rand.NewPCG(1, 2))
			var w pageWriter
			defer func() {
				if err := w.close(); err != nil {
					t.Error(err)
				}
			}()
			want := bytes.Repeat([]byte{0xee}, pagedFileSize)
			for off := 100; off < pagedFileSize; {
				if off == 100 || rng.IntN(8) == 0 {
					if err := w.open(fs, "file", f, int64(off), want[off&^(pageSize-1):off]); err != nil {
						t.Fatal(err)
					}
				}
				n := min(1+rng.IntN(1<<(1+rng.IntN(21))), pagedFileSize-off)
				p := w.space(n >> rng.IntN(2)) // half of the time it outgrows the space
				for range n {
					p = append(p, byte(rng.Uint32()))
				}
				copy(want[off:], p)
				if err := w.write(p, rng.IntN(2) == 0); err != nil {
					t.Fatal(err)
				}
				off += n
				clear(want[off : (off+pageSize-1)&^(pageSize-1)])
				got := make([]byte, pagedFileSize)
				if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
					t.Fatalf("wrong bytes after %d at %d: %v", n, off-n, err)
				}
			}
		})
	}
}

func newPagedFile(t *testing.T, fs vfs.FS) vfs.File {
	t.Helper()
	f, err := fs.Create("file")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(bytes.Repeat([]byte{0xee}, pagedFileSize), 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// TestPageWriterErrors: what the file system says is the caller's.
func TestPageWriterErrors(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpOpen, vfstest.OpWriteAt} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			mem := vfstest.NewMem()
			f := newPagedFile(t, mem)
			fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
				if op.Kind == kind {
					return vfstest.Fault{Err: syscall.EIO}
				}
				return vfstest.Fault{}
			})
			var w pageWriter
			err := w.open(fs, "file", f, 0, nil)
			if err == nil {
				err = w.write([]byte("x"), false)
			}
			if !errors.Is(err, syscall.EIO) {
				t.Error(err)
			}
			if err := w.close(); err != nil {
				t.Error(err)
			}
		})
	}
}

// syncRecorder is a file that records how it is written.
type syncRecorder struct {
	vfs.File
	calls []string
}

func (f *syncRecorder) record(call string) error {
	f.calls = append(f.calls, call)
	return nil
}

func (f *syncRecorder) WriteAt(p []byte, _ int64) (int, error) { return len(p), f.record("write") }
func (f *syncRecorder) WriteSync([]byte, int64) error          { return f.record("sync") }
func (f *syncRecorder) WriteDurable([]byte, int64) error       { return f.record("durable") }

// TestPageWriterSyncsEarlierWrites: only a write to a file without unsynced data may make just itself durable.
func TestPageWriterSyncsEarlierWrites(t *testing.T) {
	noDirect := vfstest.NewFault(vfstest.NewMem(), func(vfstest.Op) vfstest.Fault { return vfstest.Fault{Err: syscall.EINVAL} })
	f := &syncRecorder{}
	var w pageWriter
	for _, step := range []struct {
		what       string
		open, sync bool
		size       int
		want       string
	}{
		{"the first write", true, true, 100, "[sync]"},
		{"the second", false, true, 100, "[durable]"},
		{"one without a sync", false, false, 100, "[write]"},
		{"the one after it", false, true, 100, "[sync]"},
		{"the next", false, true, 100, "[durable]"},
		{"one in two pieces", false, true, pageWriteMax, "[write sync]"},
		{"the first to another file", true, true, 100, "[sync]"},
	} {
		if step.open {
			if err := w.open(noDirect, "file", f, 0, nil); err != nil {
				t.Fatal(err)
			}
		}
		f.calls = nil
		if err := w.write(make([]byte, step.size), step.sync); err != nil || fmt.Sprint(f.calls) != step.want {
			t.Errorf("%s: %v, %v, want %s", step.what, f.calls, err, step.want)
		}
	}
}

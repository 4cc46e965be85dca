package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const pagedFileSize = 4 << 20

// TestPageWriter appends pieces of all lengths, goes on after a reopen now and then, and compares the file with what was
// written: with direct I/O, without, and where it is refused at the first write only.
func TestPageWriter(t *testing.T) {
	for name, refuse := range map[string]struct {
		kind vfs.OpKind
		err  error
	}{
		"direct": {}, "none": {vfs.OpOpen, syscall.EINVAL}, "refused": {vfs.OpWriteAt, syscall.EINVAL}, "no descriptor": {vfs.OpOpen, syscall.EMFILE},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewMem()
			// Only what the writer opens itself is refused.
			fs := vfs.NewFault(mem, func(op vfs.Op) vfs.Fault {
				if op.Kind == vfs.OpWriteAt && (op.Length%pageSize != 0 || op.Offset%pageSize != 0) {
					t.Errorf("a write of %d bytes at %d", op.Length, op.Offset)
				}
				if op.Kind == refuse.kind {
					return vfs.Fault{Err: refuse.err}
				}
				return vfs.Fault{}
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
				p := make([]byte, n)
				for i := range p {
					p[i] = byte(rng.Uint32())
				}
				if err := w.write(p, rng.IntN(2) == 0); err != nil {
					t.Fatal(err)
				}
				copy(want[off:], p)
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
	for _, kind := range []vfs.OpKind{vfs.OpOpen, vfs.OpWriteAt} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			mem := vfs.NewMem()
			f := newPagedFile(t, mem)
			fs := vfs.NewFault(mem, func(op vfs.Op) vfs.Fault {
				if op.Kind == kind {
					return vfs.Fault{Err: syscall.EIO}
				}
				return vfs.Fault{}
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

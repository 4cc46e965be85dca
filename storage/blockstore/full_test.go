package blockstore

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// fullFor is a file system for an index. While on is set, it has no space for the files that Pebble creates for one purpose.
type fullFor struct {
	pebblevfs.FS
	purpose string
	on      *atomic.Bool
}

func (f fullFor) Create(name string, c pebblevfs.DiskWriteCategory) (pebblevfs.File, error) {
	if f.on.Load() && strings.Contains(string(c), f.purpose) {
		return nil, syscall.ENOSPC
	}
	return f.FS.Create(name, c)
}

// TestIndexStaysFull: the file system stays full, for the whole index or for some of its files. Changes fail instead of blocking,
// reads continue, and everything resumes once there is space. The store can also be closed in the meantime.
func TestIndexStaysFull(t *testing.T) {
	for _, x := range []struct {
		part string
		// commits exceeds the number after which Pebble stalls its caller. refused is the number that lack space.
		commits, refused int
	}{{".sst", 20, 20}, {"MANIFEST", 20, 20}, {"compaction", 100, 20}} {
		t.Run(x.part, func(t *testing.T) {
			d := newDisk(t)
			var on atomic.Bool
			opts := d.opts
			opts.IndexFS = fullFor{errorfs.Wrap(d.index, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if on.Load() && op.Kind == errorfs.OpFileWrite && strings.Contains(op.Path, x.part) {
					return syscall.ENOSPC
				}
				return nil
			})), x.part, &on}
			open := func() *Store {
				t.Helper()
				s, err := Open(d.fs, testDir, testID, opts)
				if err != nil {
					t.Fatal(err)
				}
				return s
			}
			s := open()
			c := create(t, s, 1)
			want := pattern(1, 4096)
			on.Store(true)
			refused := 0
			for i := range x.commits {
				mustWrite(t, c, chunk0, uint32(i)*4096, want)
				c.SetApplied(uint64(i+2), 1)
				if err := s.Commit([]*Frozen{c.Freeze(make([]byte, 100<<10))}); errors.Is(err, ErrNoSpace) {
					refused++
				} else if err != nil {
					t.Fatal(err)
				}
			}
			if refused < x.refused {
				t.Errorf("%d checkpoints of %d had no room", refused, x.commits)
			}
			if _, err := s.Create(2); !errors.Is(err, ErrNoSpace) || s.Err() != nil {
				t.Errorf("a copyset is made: %v; %v", err, s.Err())
			}
			mustRead(t, c, chunk0, 4096, want)
			on.Store(false)
			f := c.Freeze(nil)
			for end := time.Now().Add(time.Minute); errors.Is(s.Commit([]*Frozen{f}), ErrNoSpace); {
				if time.Now().After(end) {
					t.Fatal("no room is found when there is some")
				}
			}
			create(t, s, 2)
			on.Store(true)
			_ = s.Commit([]*Frozen{c.Freeze(nil)})
			if err := s.Close(); err != nil {
				t.Error(err)
			}
			on.Store(false)
			s = open()
			defer s.Close() //nolint:errcheck // a test's
			if c, err := s.Copyset(1); err != nil {
				t.Error(err)
			} else if i, _ := c.Durable(); i != uint64(x.commits)+1 {
				t.Errorf("durable up to %d", i)
			} else {
				mustRead(t, c, chunk0, uint32(x.commits-1)*4096, want)
			}
		})
	}
}

// TestRecordWithoutRoom: the index cannot write a table when a copyset is created, removed or replaced by a raft snapshot. The
// operation fails and leaves the store unchanged, and a later retry succeeds.
func TestRecordWithoutRoom(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EMFILE} {
		d := newDisk(t)
		var on atomic.Bool
		fs := errorfs.Wrap(d.index, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if on.Load() && op.Kind == errorfs.OpCreate && strings.Contains(op.Path, ".sst") {
				return errno
			}
			return nil
		}))
		opts := d.opts
		opts.IndexFS = fs
		s, err := Open(d.fs, testDir, testID, opts)
		if err != nil {
			t.Fatal(err)
		}
		was, will := pattern(1, 64<<10), pattern(2, 64<<10)
		from := create(t, s, 1)
		mustWrite(t, from, chunk0, 0, will)
		from.SetApplied(9, 1)
		im, err := from.Image(nil)
		if err != nil {
			t.Fatal(err)
		}
		var stream bytes.Buffer
		if _, err := im.WriteTo(&stream); err != nil {
			t.Fatal(err)
		}
		im.Close()
		mustWrite(t, from, chunk0, 0, was)
		if err := s.Commit([]*Frozen{from.Freeze(nil)}); err != nil {
			t.Fatal(err)
		}
		create(t, s, 2)
		install := func() error {
			in, err := s.NewInstaller(1)
			if err != nil {
				t.Fatal(err)
			}
			defer in.Abort()
			if _, err := in.Write(stream.Bytes()); err != nil {
				return err
			}
			_, err = in.Finish()
			return err
		}
		for what, do := range map[string]func() error{
			"make":    func() error { _, err := s.Create(3); return err },
			"remove":  func() error { return s.Remove(2) },
			"install": install,
		} {
			on.Store(true)
			if err := do(); !errors.Is(err, ErrNoSpace) || s.Err() != nil {
				t.Fatalf("%v, %s: %v; %v", errno, what, err, s.Err())
			}
			on.Store(false)
			if what == "install" {
				mustRead(t, from, chunk0, 0, was)
			}
			for end := time.Now().Add(time.Minute); ; {
				err := do()
				if err == nil {
					break
				}
				if !errors.Is(err, ErrNoSpace) || time.Now().After(end) {
					t.Fatalf("%v, %s again: %v", errno, what, err)
				}
			}
		}
		mustRead(t, from, chunk0, 0, will)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = d.open(t)
		c, err := s.Copyset(1)
		if err != nil {
			t.Fatal(err)
		}
		mustRead(t, c, chunk0, 0, will)
		if _, err := s.Copyset(2); !errors.Is(err, ErrNotFound) {
			t.Errorf("the copyset that was removed: %v", err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

package raftlog

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// fillUp appends entries to copyset 1, starting at next, until the disk is full. It returns the index of the rejected entry.
func fillUp(t *testing.T, l *Log, next uint64, size int) uint64 {
	t.Helper()
	for end := next + 10_000; next < end; next++ {
		err := l.Append([]Update{{Copyset: 1, Entries: run(next, next, 1, size)}})
		if errors.As(err, new(*NoSpaceError)) {
			return next
		}
		if err != nil {
			t.Fatalf("entry %d: %v", next, err)
		}
	}
	t.Fatal("the disk does not get full")
	return 0
}

// compactAll compacts until nothing more is freed.
func compactAll(t *testing.T, l *Log) {
	t.Helper()
	for range 10 {
		c, err := l.Compact()
		if err != nil {
			t.Fatalf("compact: %v", err)
		}
		if c.Freed == 0 {
			return
		}
	}
	t.Fatal("there is always something to compact")
}

// TestFullDiskGoesRound: on a disk with space for only a few segments, down to the minimum, a log is repeatedly filled, accepts
// votes, and is truncated.
func TestFullDiskGoesRound(t *testing.T) {
	for _, files := range []int64{2, 3, 5} {
		mem := vfstest.NewMem()
		l := mustOpen(t, mem, testOptions())
		mem.SetCapacity(files * MinSegmentSize)
		next, vote := uint64(1), uint64(1)
		for round := range 20 {
			was := next
			next = fillUp(t, l, next, 1000)
			if next == was {
				t.Fatalf("%d files, round %d: no entry fits in a log without any", files, round)
			}
			for range 2 * round { // up to half of the reserve
				vote++
				mustAppend(t, l, Update{Copyset: 2, HardState: hard(vote, 1, 0)})
			}
			if err := l.Append([]Update{{Copyset: 1, Entries: run(next, next, 1, 1000)}}); !errors.As(err, new(*NoSpaceError)) {
				t.Fatalf("%d files, round %d: entries in the reserve: %v", files, round, err)
			}
			mustAppend(t, l, Update{Copyset: 1, TruncateTo: next - 1})
			compactAll(t, l)
		}
		mustClose(t, l)
		l = mustOpen(t, mem, testOptions())
		g, _ := l.Group(2)
		if term := g.HardState().GetTerm(); term != vote {
			t.Errorf("%d files: term %d, want %d", files, term, vote)
		}
		mustClose(t, l)
	}
}

// TestFullDiskPinned: if the only segment has too many live entries to move, Compact reports the copyset that pins it.
func TestFullDiskPinned(t *testing.T) {
	mem := vfstest.NewMem()
	l := mustOpen(t, mem, testOptions())
	defer mustClose(t, l)
	mem.SetCapacity(2 * MinSegmentSize)
	next := fillUp(t, l, 1, 1000)
	c, err := l.Compact()
	if err != nil || len(c.Pinning) != 1 || c.Pinning[0] != 1 || l.Length() != 1 {
		t.Fatalf("compact: %+v, %v, %d segments", c, err, l.Length())
	}
	mustAppend(t, l, Update{Copyset: 1, TruncateTo: next - 3}) // two are moved
	compactAll(t, l)
	mustAppend(t, l, Update{Copyset: 1, Entries: run(next, next, 1, 1000)})
}

// TestFullDiskLargeBatch: a batch that needs an oversized segment may use the space of the spare segments, except for the reserve.
func TestFullDiskLargeBatch(t *testing.T) {
	mem := vfstest.NewMem()
	l := mustOpen(t, mem, testOptions())
	defer mustClose(t, l)
	mem.SetCapacity(7 * MinSegmentSize)
	next := fillUp(t, l, 1, 1000)
	mustAppend(t, l, Update{Copyset: 1, TruncateTo: next - 1})
	compactAll(t, l)
	large := []Update{{Copyset: 1, Entries: run(next, next+3, 1, MinSegmentSize)}}
	if err := l.Append(large); err != nil {
		t.Fatalf("with %d spares: %v", l.detailedUsage().Spares, err)
	}
	if n := l.detailedUsage().Spares; n < 1 {
		t.Error("the reserve is gone")
	}
	large = []Update{{Copyset: 1, Entries: run(next+4, next+10, 1, MinSegmentSize)}}
	if err := l.Append(large); !errors.As(err, new(*NoSpaceError)) {
		t.Errorf("more than the disk has: %v", err)
	}
	mustAppend(t, l, Update{Copyset: 1, HardState: hard(9, 1, 0)})
}

// TestShortageOfDescriptors: file operations temporarily fail for lack of descriptors or memory. The log accepts the updates that
// need no new file and rejects the others. Afterwards it has everything that it accepted.
func TestShortageOfDescriptors(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM} {
		for _, kinds := range [][]vfstest.OpKind{
			{vfstest.OpCreate}, {vfstest.OpOpen}, {vfstest.OpRename}, {vfstest.OpCreate, vfstest.OpOpen, vfstest.OpOpenDir}, {vfstest.OpRename, vfstest.OpRemove},
		} {
			short := false
			fs := vfstest.NewFault(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
				for _, kind := range kinds {
					if short && op.Kind == kind {
						return vfstest.Fault{Err: errno}
					}
				}
				return vfstest.Fault{}
			})
			l := mustOpen(t, fs, testOptions())
			next := uint64(1)
			refused := 0
			for round := range 60 {
				short = round%20 >= 10
				err := l.Append([]Update{{Copyset: 1, Entries: run(next, next, 1, 3000)}})
				switch {
				case err == nil:
					next++
				case short && errors.As(err, new(*NoSpaceError)):
					refused++
				default:
					t.Fatalf("%v of %v, round %d: %v", errno, kinds, round, err)
				}
				mustAppend(t, l, Update{Copyset: 1, TruncateTo: max(next, 4) - 4})
				if _, err := l.Compact(); err != nil && !errors.As(err, new(*NoSpaceError)) {
					t.Fatalf("%v of %v, round %d: compact: %v", errno, kinds, round, err)
				}
			}
			if refused == 0 && kinds[0] != vfstest.OpCreate {
				t.Errorf("%v of %v: nothing was refused", errno, kinds)
			}
			short = false
			mustClose(t, l)
			l = mustOpen(t, fs, testOptions())
			g, _ := l.Group(1)
			if n, _ := g.LastIndex(); n != next-1 {
				t.Errorf("%v of %v: last index %d, want %d", errno, kinds, n, next-1)
			}
			mustClose(t, l)
		}
	}
}

// TestOpenWithoutDescriptors: a log that fails to open for lack of descriptors opens once they are available.
func TestOpenWithoutDescriptors(t *testing.T) {
	mem := vfstest.NewMem()
	l := mustOpen(t, mem, testOptions())
	mustAppend(t, l, Update{Copyset: 1, Entries: run(1, 40, 1, 1000)})
	mustClose(t, l)
	for left := 0; ; left++ {
		n := left
		fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpCreate || op.Kind == vfstest.OpOpen || op.Kind == vfstest.OpOpenDir {
				n--
				if n < 0 {
					return vfstest.Fault{Err: syscall.EMFILE}
				}
			}
			return vfstest.Fault{}
		})
		l, err := Open(fs, "log", testOptions())
		if err == nil {
			mustClose(t, l)
			if left == 0 {
				t.Fatal("it needs none: the test can not fail")
			}
			return
		}
		if !errors.Is(err, syscall.EMFILE) || errors.As(err, new(*FailedError)) {
			t.Fatalf("after %d files: %v", left, err)
		}
	}
}

// TestFailureWithoutDescriptors: a disk failure is remembered across a restart, even if no file could be opened when it happened.
func TestFailureWithoutDescriptors(t *testing.T) {
	mem := vfstest.NewMem()
	broken := false
	fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
		switch {
		case broken && op.Kind == vfstest.OpOpen:
			return vfstest.Fault{Err: syscall.EMFILE}
		case broken && op.Kind == vfstest.OpSync && strings.HasSuffix(op.Path, segmentSuffix):
			return vfstest.Fault{Err: syscall.EIO}
		}
		return vfstest.Fault{}
	})
	l := mustOpen(t, fs, testOptions())
	broken = true
	if err := l.Append([]Update{{Copyset: 1, Entries: run(1, 1, 1, 10)}}); !errors.As(err, new(*FailedError)) {
		t.Fatalf("append: %v", err)
	}
	_ = l.Close()
	refused[*FailedError](t, mem.Crash(nil), testOptions())
}

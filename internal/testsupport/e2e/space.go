package e2e

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// DiskSize is the size of a small disk, in bytes. The raft log has at most 256 MiB of it, and writes are refused below the
// reserve of 96 MiB and a margin, which is a sixteenth of the capacity that is configured.
const DiskSize = 704 << 20

// SmallDisk is the environment of a chunkserver on a disk of DiskSize.
var SmallDisk = []string{
	"ASHLAR_LOG_BYTES=268435456", "ASHLAR_RESERVE_BYTES=100663296", "ASHLAR_CAPACITY_BYTES=1073741824", "ASHLAR_CHECKPOINT_EVERY=1s",
}

// MountDisk mounts a file system of its own, in memory, of DiskSize bytes; it skips the test where that is not allowed.
func MountDisk(t *testing.T, dir string) {
	t.Helper()
	MountSized(t, dir, DiskSize)
}

// MountSized is MountDisk with another size, in bytes.
func MountSized(t *testing.T, dir string, size int64) {
	t.Helper()
	testenv.Need(t, testenv.Root)
	Must(t, os.MkdirAll(dir, 0o700))
	Must(t, syscall.Mount("ashlar-e2e", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", size)))
	UnmountAtEnd(t, dir)
}

// UnmountAtEnd unmounts a directory at the end of the test, unless the test has done so.
func UnmountAtEnd(t *testing.T, dir string) {
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) { // EINVAL: it was unmounted
			t.Errorf("unmount %s: %v", dir, err)
		}
	})
}

// OnSmallDisks starts a cluster of three chunkservers, each on a file system of its own.
func OnSmallDisks(t *testing.T, env ...string) *cluster.Cluster {
	t.Helper()
	SkipForeign(t)
	dir := ClusterDir(t)
	for i := range 3 {
		MountDisk(t, filepath.Join(dir, fmt.Sprintf("chunkserver-%d", i+1)))
	}
	return StartCluster(t, cluster.Options{Dir: dir, Env: append(SmallDisk, env...)})
}

// PieceLen is what a filler writes at once, in bytes.
const PieceLen = 256 << 10

// Filler writes a volume from its beginning, piece by piece, and knows what each holds.
type Filler struct {
	t      *testing.T
	Client *load.Client
	Next   uint32
	Held   map[uint32]bool // by piece: it was written; the others are zero
}

// NewFiller returns a filler, and closes its client at the end of the test.
func NewFiller(t *testing.T, c *load.Client) *Filler {
	t.Cleanup(c.Close)
	return &Filler{t: t, Client: c, Held: map[uint32]bool{}}
}

// Session returns a session that is ready, and the length of a logical block.
func (f *Filler) Session() (*initiator.Session, int) {
	f.t.Helper()
	s, err := f.Client.Session(f.t.Context())
	Must(f.t, err)
	Must(f.t, s.Ready(f.t.Context()))
	return s, f.Client.LogicalBlock()
}

// Piece returns the data of the piece with an index.
func Piece(n uint32) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(n)+1), PieceLen/8)
}

// put writes a piece.
func (f *Filler) put(s *initiator.Session, lb int, p uint32) error {
	return Retry(func() error { return s.Write(f.t.Context(), uint64(p)*uint64(PieceLen/lb), lb, Piece(p)) })
}

// Write writes the next n pieces, several at a time, or fewer when there is no space: then full is true.
func (f *Filler) Write(n int) (full bool) {
	f.t.Helper()
	const depth = 4
	s, lb := f.Session()
	for ; n > 0 && !full; n -= depth {
		errs := make([]error, min(depth, n))
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() {
				errs[i] = f.put(s, lb, f.Next+uint32(i))
			})
		}
		wg.Wait()
		for i, err := range errs {
			switch {
			case err == nil:
				f.Held[f.Next+uint32(i)] = true
			case IsFull(err):
				full = true
			default:
				f.t.Fatalf("write of piece %d: %v", f.Next+uint32(i), err)
			}
		}
		f.Next += uint32(len(errs))
	}
	return full
}

// allowancesMax is the most that volumes may grow on a full disk of DiskSize, in bytes: half of its margin.
const allowancesMax = 32 << 20

// Refused writes pieces until n were refused, and returns how long the longest of those took. Only the volume's
// allowance may be accepted meanwhile.
func (f *Filler) Refused(n int) (longest time.Duration) {
	f.t.Helper()
	s, lb := f.Session()
	for accepted := 0; n > 0; {
		began := time.Now()
		switch err := f.put(s, lb, f.Next); {
		case IsFull(err):
			longest = max(longest, Elapsed(began))
			n--
		case err != nil || accepted >= allowancesMax/2:
			f.t.Fatalf("write to a full disk, after %d bytes: %v", accepted, err)
		default:
			f.Held[f.Next] = true
			f.Next++
			accepted += PieceLen
		}
	}
	return longest
}

// UseAllowance makes small writes to new blocks of many chunks on a full disk, in each until one is refused. They go to
// the end of a volume of 1 GiB, where no piece is.
func (f *Filler) UseAllowance() {
	f.t.Helper()
	const chunks, chunkLen, small = 12, 16 << 20, 64 << 10
	s, lb := f.Session()
	accepted := 0
	for chunk := range chunks {
		for at := 1<<30 - (chunk+1)*chunkLen; at < 1<<30-chunk*chunkLen; at += small {
			err := Retry(func() error { return s.Write(f.t.Context(), uint64(at/lb), lb, Piece(0)[:small]) })
			if IsFull(err) {
				break
			}
			Must(f.t, err)
			accepted += small
		}
	}
	f.t.Logf("small writes have added %d KiB to a full disk", accepted>>10)
	if accepted == 0 || accepted > allowancesMax*3/4 {
		f.t.Errorf("small writes have added %d bytes to a full disk", accepted)
	}
}

// Until writes n pieces, those that are refused again and again, and returns how long that took.
func (f *Filler) Until(n int, limit time.Duration) time.Duration {
	f.t.Helper()
	began := time.Now()
	for goal := len(f.Held) + n; len(f.Held) < goal; {
		if f.Write(1) {
			f.Next--
			time.Sleep(50 * time.Millisecond)
		}
		if time.Since(began) > limit {
			f.t.Fatalf("%d of %d pieces could not be written within %v", goal-len(f.Held), n, limit)
		}
	}
	return time.Since(began)
}

// Unmap gives back the first n pieces.
func (f *Filler) Unmap(n uint32) {
	f.t.Helper()
	s, lb := f.Session()
	const step = 64
	for p := uint32(0); p < n; p += step {
		Must(f.t, Retry(func() error { return s.Unmap(f.t.Context(), uint64(p)*uint64(PieceLen/lb), step*uint32(PieceLen/lb)) }))
		for i := range uint32(step) {
			delete(f.Held, p+i)
		}
	}
}

// Verify reads all pieces up to the last one that was tried.
func (f *Filler) Verify(when string) {
	f.t.Helper()
	s, lb := f.Session()
	got := make([]byte, PieceLen)
	for p := range f.Next {
		Must(f.t, Retry(func() error { return s.Read(f.t.Context(), uint64(p)*uint64(PieceLen/lb), lb, got) }))
		want := make([]byte, PieceLen)
		if f.Held[p] {
			want = Piece(p)
		}
		if !bytes.Equal(got, want) {
			f.t.Errorf("%s: piece %d does not hold what was written (acknowledged: %t)", when, p, f.Held[p])
			return
		}
	}
}

// Overwrite writes the first n pieces again, which the filler must hold. None may be refused.
func (f *Filler) Overwrite(n uint32) {
	f.t.Helper()
	s, lb := f.Session()
	for p := range n {
		Must(f.t, f.put(s, lb, p))
	}
}

// Lock changes the first block and restores it with COMPARE AND WRITE, under a persistent reservation.
func (f *Filler) Lock() {
	f.t.Helper()
	const register, reserve, release, key = 0, 1, 2, 7
	s, lb := f.Session()
	reserveOut := func(action byte, key, service uint64) {
		cdb, out := ReserveCommand(action, key, service)
		Must(f.t, Retry(func() error {
			_, err := Command(f.t, s, 0, out, cdb...)
			return err
		}))
	}
	replace := func(old, next []byte) {
		Must(f.t, Retry(func() error { return s.CompareAndWrite(f.t.Context(), 0, old, next) }))
	}
	unlocked := Piece(0)[:lb]
	locked := bytes.Repeat([]byte{0xFF}, lb)
	reserveOut(register, 0, key)
	reserveOut(reserve, key, 0)
	replace(unlocked, locked)
	replace(locked, unlocked)
	reserveOut(release, key, 0)
	reserveOut(register, key, 0)
}

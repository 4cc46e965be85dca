//go:build e2e

package e2e

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// A chunkserver on a disk of diskSize: the raft log has at most 256 MiB of it, and writes are refused below the reserve of
// 96 MiB and a margin, which is a sixteenth of the capacity that is configured.
const diskSize = 704 << 20

var smallDisk = []string{
	"ASHLAR_LOG_BYTES=268435456", "ASHLAR_RESERVE_BYTES=100663296", "ASHLAR_CAPACITY_BYTES=1073741824", "ASHLAR_CHECKPOINT_EVERY=1s",
}

// mountDisk mounts a file system of its own, in memory, of diskSize bytes; it skips the test where that is not allowed.
func mountDisk(t *testing.T, dir string) {
	t.Helper()
	mountSized(t, dir, diskSize)
}

func mountSized(t *testing.T, dir string, size int64) {
	t.Helper()
	testenv.Need(t, testenv.Root)
	must(t, os.MkdirAll(dir, 0o700))
	must(t, syscall.Mount("ashlar-e2e", dir, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", size)))
	unmountAtEnd(t, dir)
}

func unmountAtEnd(t *testing.T, dir string) {
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) { // EINVAL: it was unmounted
			t.Errorf("unmount %s: %v", dir, err)
		}
	})
}

// onSmallDisks starts a cluster of three chunkservers, each on a file system of its own.
func onSmallDisks(t *testing.T, env ...string) *cluster.Cluster {
	t.Helper()
	skipForeign(t)
	dir := clusterDir(t)
	for i := range 3 {
		mountDisk(t, filepath.Join(dir, fmt.Sprintf("chunkserver-%d", i+1)))
	}
	return startCluster(t, cluster.Options{Dir: dir, Env: append(smallDisk, env...)})
}

// isFull tells whether a write was refused with SPACE ALLOCATION FAILED WRITE PROTECT.
func isFull(err error) bool {
	var s *initiator.StatusError
	return errors.As(err, &s) && s.Key == 0x07 && s.ASC == 0x27 && s.ASCQ == 0x07
}

// pieceLen is what a filler writes at once, in bytes.
const pieceLen = 256 << 10

// filler writes a volume from its beginning, piece by piece, and knows what each holds.
type filler struct {
	t    *testing.T
	c    *load.Client
	next uint32
	held map[uint32]bool // by piece: it was written; the others are zero
}

func newFiller(t *testing.T, c *load.Client) *filler {
	t.Cleanup(c.Close)
	return &filler{t: t, c: c, held: map[uint32]bool{}}
}

func (f *filler) session() (*initiator.Session, int) {
	f.t.Helper()
	s, err := f.c.Session(f.t.Context())
	must(f.t, err)
	must(f.t, s.Ready(f.t.Context()))
	return s, f.c.LogicalBlock()
}

func piece(n uint32) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(n)+1), pieceLen/8)
}

// again runs a command, up to a thousand times if it ends with a unit attention, of which one tells that space is short
// (SBC-3 4.7.3.8.2), or because the target is busy.
func again(command func() error) error {
	err := command()
	for n := 0; n < 1000 && initiator.Retryable(err); n++ {
		time.Sleep(time.Millisecond)
		err = command()
	}
	return err
}

// put writes a piece.
func (f *filler) put(s *initiator.Session, lb int, p uint32) error {
	return again(func() error { return s.Write(f.t.Context(), uint64(p)*uint64(pieceLen/lb), lb, piece(p)) })
}

// write writes the next n pieces, several at a time, or fewer when there is no space: then full is true.
func (f *filler) write(n int) (full bool) {
	f.t.Helper()
	const depth = 4
	s, lb := f.session()
	for ; n > 0 && !full; n -= depth {
		errs := make([]error, min(depth, n))
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() {
				errs[i] = f.put(s, lb, f.next+uint32(i))
			})
		}
		wg.Wait()
		for i, err := range errs {
			switch {
			case err == nil:
				f.held[f.next+uint32(i)] = true
			case isFull(err):
				full = true
			default:
				f.t.Fatalf("write of piece %d: %v", f.next+uint32(i), err)
			}
		}
		f.next += uint32(len(errs))
	}
	return full
}

// allowancesMax is the most that volumes may grow on a full disk of diskSize, in bytes: half of its margin.
const allowancesMax = 32 << 20

// refused writes pieces until n were refused, and returns how long the longest of those took. Only the volume's
// allowance may be accepted meanwhile.
func (f *filler) refused(n int) (longest time.Duration) {
	f.t.Helper()
	s, lb := f.session()
	for accepted := 0; n > 0; {
		began := time.Now()
		switch err := f.put(s, lb, f.next); {
		case isFull(err):
			longest = max(longest, elapsed(began))
			n--
		case err != nil || accepted >= allowancesMax/2:
			f.t.Fatalf("write to a full disk, after %d bytes: %v", accepted, err)
		default:
			f.held[f.next] = true
			f.next++
			accepted += pieceLen
		}
	}
	return longest
}

// useAllowance makes small writes to new blocks of many chunks on a full disk, in each until one is refused. They go to
// the end of a volume of 1 GiB, where no piece is.
func (f *filler) useAllowance() {
	f.t.Helper()
	const chunks, chunkLen, small = 12, 16 << 20, 64 << 10
	s, lb := f.session()
	accepted := 0
	for chunk := range chunks {
		for at := 1<<30 - (chunk+1)*chunkLen; at < 1<<30-chunk*chunkLen; at += small {
			err := again(func() error { return s.Write(f.t.Context(), uint64(at/lb), lb, piece(0)[:small]) })
			if isFull(err) {
				break
			}
			must(f.t, err)
			accepted += small
		}
	}
	f.t.Logf("small writes have added %d KiB to a full disk", accepted>>10)
	if accepted == 0 || accepted > allowancesMax*3/4 {
		f.t.Errorf("small writes have added %d bytes to a full disk", accepted)
	}
}

// until writes n pieces, those that are refused again and again, and returns how long that took.
func (f *filler) until(n int, limit time.Duration) time.Duration {
	f.t.Helper()
	began := time.Now()
	for goal := len(f.held) + n; len(f.held) < goal; {
		if f.write(1) {
			f.next--
			time.Sleep(50 * time.Millisecond)
		}
		if time.Since(began) > limit {
			f.t.Fatalf("%d of %d pieces could not be written within %v", goal-len(f.held), n, limit)
		}
	}
	return time.Since(began)
}

// unmap gives back the first n pieces.
func (f *filler) unmap(n uint32) {
	f.t.Helper()
	s, lb := f.session()
	const step = 64
	for p := uint32(0); p < n; p += step {
		must(f.t, again(func() error { return s.Unmap(f.t.Context(), uint64(p)*uint64(pieceLen/lb), step*uint32(pieceLen/lb)) }))
		for i := range uint32(step) {
			delete(f.held, p+i)
		}
	}
}

// verify reads all pieces up to the last one that was tried.
func (f *filler) verify(when string) {
	f.t.Helper()
	s, lb := f.session()
	got := make([]byte, pieceLen)
	for p := range f.next {
		must(f.t, again(func() error { return s.Read(f.t.Context(), uint64(p)*uint64(pieceLen/lb), lb, got) }))
		want := make([]byte, pieceLen)
		if f.held[p] {
			want = piece(p)
		}
		if !bytes.Equal(got, want) {
			f.t.Errorf("%s: piece %d does not hold what was written (acknowledged: %t)", when, p, f.held[p])
			return
		}
	}
}

// daemons returns the processes of a cluster by their roles.
func daemons(t *testing.T, cl *cluster.Cluster) map[string]int {
	t.Helper()
	out := map[string]int{}
	for _, role := range cl.Roles("") {
		pid, err := cl.PID(role)
		must(t, err)
		if cluster.Running(pid) {
			out[role] = pid
		}
	}
	return out
}

// Limits of a full disk.
const (
	refusalMax = 5 * time.Second  // until a write is refused
	roomMax    = 20 * time.Second // until there is room again after something was deleted
)

// TestFaultFullDisk fills the disks through iSCSI until writes are refused. Overwrites and locks continue.
// So do reads, also after a restart on the full disks. Deleting a volume and UNMAP make space again. Nothing that was
// acknowledged is lost, and no daemon exits.
func TestFaultFullDisk(t *testing.T) {
	cl := onSmallDisks(t)
	extra := createUnit(t, cl, "64MiB")
	other := newFiller(t, client(extra, "extra"))
	if other.write(48 << 20 / pieceLen) {
		t.Fatal("writes were refused on disks that are not full")
	}
	f := newFiller(t, demo(cl, "fill", cl.Portals...))
	before := daemons(t, cl)
	began := time.Now()
	if !f.write(1 << 30 / pieceLen) {
		t.Fatal("1 GiB is written, and the disks are not full")
	}
	t.Logf("full with %d MiB after %v", len(f.held)*pieceLen>>20, time.Since(began).Round(time.Millisecond))
	longest := f.refused(20)
	t.Logf("20 more writes were refused within %v", longest.Round(time.Millisecond))
	if longest > refusalMax {
		t.Errorf("a write was refused only after %v", longest)
	}
	for range 2 { // more than the margin
		other.overwrite(48 << 20 / pieceLen)
	}
	other.lock()
	awaitProblem(t, cl, 10*time.Second, "is full: writes that need new space in its copysets are rejected")
	f.verify("full")
	other.verify("full")
	if now := daemons(t, cl); !maps.Equal(now, before) {
		t.Fatalf("daemons: %v, before %v", now, before)
	}

	must(t, cl.KillAll())
	must(t, cl.Restart(t.Context()))
	t.Logf("killed on full disks: serves after %v", cl.ReadyIn.Round(time.Millisecond))
	before = daemons(t, cl)
	f.verify("restarted")
	f.write(1 << 30 / pieceLen) // what the restart gave back, if anything
	f.refused(1)
	other.lock()

	other.c.Close()
	admin(t, cl, "target", "unmap", extra.target, "--lun", "0")
	admin(t, cl, "volume", "delete", extra.volume)
	t.Logf("a volume of 48 MiB deleted: 16 MiB written after %v", f.until(16<<20/pieceLen, roomMax).Round(time.Millisecond))
	if !f.write(1 << 30 / pieceLen) {
		t.Fatal("the disks did not become full again")
	}
	f.verify("full again")
	f.unmap(128 << 20 / pieceLen)
	t.Logf("128 MiB unmapped: 32 MiB written after %v", f.until(32<<20/pieceLen, roomMax).Round(time.Millisecond))
	f.verify("after the UNMAP")
	if now := daemons(t, cl); !maps.Equal(now, before) {
		t.Fatalf("daemons: %v, before %v", now, before)
	}
}

// TestFaultVanishedDisk takes the file system of the chunkserver that leads the most away under load. It says so, others lead, and no
// operation fails. Then the disk is replaced by an empty one: a new chunkserver comes up on it and takes the replicas.
func TestFaultVanishedDisk(t *testing.T) {
	long(t)
	cl := onSmallDisks(t)
	awaitHealthy(t, cl, 30*time.Second)
	r := startLoad(t, cl, mixed)
	before := places(t, cl)
	id := busiest(t, cl)
	dir := filepath.Join(cl.Dir(), before[id].role)
	r.check("before", 0)
	must(t, syscall.Unmount(dir, syscall.MNT_DETACH))
	told := awaitProblem(t, cl, 20*time.Second, fmt.Sprintf("The disk of chunkserver %d ", id), "has failed")
	r.flow(200)
	rep := r.check("disk away", chunkserverPause)
	t.Logf("told after %v, the longest operation took %v", told.Round(100*time.Millisecond), rep.Latency.Max().Round(time.Millisecond))
	if _, runs := daemons(t, cl)[before[id].role]; !runs {
		t.Errorf("%s has ended", before[id].role)
	}
	must(t, cl.Kill(before[id].role))
	mountDisk(t, dir)
	began := time.Now()
	must(t, cl.StartRole(t.Context(), before[id].role))
	admin(t, cl, "chunkserver", "drain", fmt.Sprint(id))
	for moved := false; !moved; time.Sleep(200 * time.Millisecond) {
		moved = true
		for _, c := range copysets(t, cl) {
			for _, p := range c.Peers {
				moved = moved && p.Up && p.Chunkserver != id && p.Role == "voter" && len(c.Peers) == 3
			}
		}
		if time.Since(began) > 60*time.Second {
			t.Fatalf("not everything is on others: %v", copysets(t, cl))
		}
	}
	t.Logf("three replicas of everything %v after the start on an empty disk", time.Since(began).Round(100*time.Millisecond))
	r.check("disk replaced", chunkserverPause)
	r.stop()
	r.verify("on the new disk")
	if n := r.client.Reconnects(); n != 0 {
		t.Errorf("the session ended %d times", n)
	}
}

// busiest returns the chunkserver that leads the most.
func busiest(t *testing.T, cl *cluster.Cluster) uint64 {
	t.Helper()
	var list []struct {
		ID      uint64
		Leaders int
	}
	must(t, json.Unmarshal([]byte(admin(t, cl, "chunkserver", "list", "-o", "json")), &list))
	return slices.MaxFunc(list, func(a, b struct {
		ID      uint64
		Leaders int
	},
	) int {
		return cmp.Compare(a.Leaders, b.Leaders)
	}).ID
}

// overwrite writes the first n pieces again, which the filler must hold. None may be refused.
func (f *filler) overwrite(n uint32) {
	f.t.Helper()
	s, lb := f.session()
	for p := range n {
		must(f.t, f.put(s, lb, p))
	}
}

// lock changes the first block and restores it with COMPARE AND WRITE, under a persistent reservation.
func (f *filler) lock() {
	f.t.Helper()
	const register, reserve, release, key = 0, 1, 2, 7
	s, lb := f.session()
	reserveOut := func(action byte, key, service uint64) {
		cdb, out := reserveCommand(action, key, service)
		must(f.t, again(func() error {
			_, err := command(f.t, s, 0, out, cdb...)
			return err
		}))
	}
	replace := func(old, next []byte) {
		must(f.t, again(func() error { return s.CompareAndWrite(f.t.Context(), 0, old, next) }))
	}
	unlocked := piece(0)[:lb]
	locked := bytes.Repeat([]byte{0xFF}, lb)
	reserveOut(register, 0, key)
	reserveOut(reserve, key, 0)
	replace(unlocked, locked)
	replace(locked, unlocked)
	reserveOut(release, key, 0)
	reserveOut(register, key, 0)
}

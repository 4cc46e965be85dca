package scenario

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// allowancesMax is the most that volumes may grow on a full disk of diskSize, in bytes: half of its margin.
const allowancesMax = 32 * mib

// refused writes pieces until n were refused. Only the volume's allowance may be accepted meanwhile.
func (f *filler) refused(n int) {
	f.t.Helper()
	for before := f.written(); n > 0; {
		if put(f.t, f.client, f.next, f.next) {
			f.next++
		} else {
			n--
		}
		if accepted := f.written() - before; accepted > allowancesMax/2 {
			f.t.Fatalf("a full disk has accepted %d bytes", accepted)
		}
	}
}

// overwrite writes the first size MiB again. No write may be refused.
func (f *filler) overwrite(size uint32) {
	f.t.Helper()
	if !fill(f.t, f.client, 0, size, 0) {
		f.t.Fatal("an overwrite was refused")
	}
}

// lock changes the first block and restores it with COMPARE AND WRITE, under a persistent reservation.
func (f *filler) lock() {
	f.t.Helper()
	const register, reserve, release, key = 0, 1, 2, 7
	s := session(f.t, f.client)
	reserveOut := func(action byte, key, service uint64) {
		c := &initiator.Command{CDB: [16]byte{0x5F, action, 1, 8: 24}, Out: make([]byte, 24)} // write exclusive
		binary.BigEndian.PutUint64(c.Out, key)
		binary.BigEndian.PutUint64(c.Out[8:], service)
		must(f.t, again(f.t, func(ctx context.Context) error {
			_, err := s.Do(ctx, c)
			return err
		}))
	}
	replace := func(old, next []byte) {
		must(f.t, again(f.t, func(ctx context.Context) error { return s.CompareAndWrite(ctx, 0, old, next) }))
	}
	unlocked := piece(0)[:512]
	locked := bytes.Repeat([]byte{0xFF}, 512)
	reserveOut(register, 0, key)
	reserveOut(reserve, key, 0)
	replace(unlocked, locked)
	replace(locked, unlocked)
	reserveOut(release, key, 0)
	reserveOut(register, key, 0)
}

// useAllowance makes small writes to new blocks of many chunks on a full disk, in each until one is refused. They go to
// the end of a volume of 1 GiB, where no piece is.
func (f *filler) useAllowance() {
	f.t.Helper()
	const chunks, chunkLen, small = 12, 16 << 20, 64 << 10
	s := session(f.t, f.client)
	accepted := 0
	for chunk := range chunks {
		for at := 1<<30 - (chunk+1)*chunkLen; at < 1<<30-chunk*chunkLen; at += small {
			err := again(f.t, func(ctx context.Context) error { return s.Write(ctx, uint64(at/512), 512, piece(0)[:small]) })
			if isFull(err) {
				break
			}
			must(f.t, err)
			accepted += small
		}
	}
	if accepted == 0 || accepted > allowancesMax*3/4 {
		f.t.Errorf("small writes have added %d bytes to a full disk", accepted)
	}
}

// smallerBy is how much smaller the third disk of an uneven cluster is.
const smallerBy = 128 * mib

// newUnevenRack starts three chunkservers, of which the returned one has a smaller disk.
func newUnevenRack(t *testing.T) (*rack, *testcluster.Chunkserver) {
	r := newRack(t, noDisks)
	r.addDisk("a", ofSize(diskSize+smallerBy))
	r.addDisk("b", ofSize(diskSize+smallerBy))
	return r, r.addDisk("c", ofSize(diskSize-smallerBy))
}

// free returns the space that a chunkserver reports as free, in bytes.
func free(c *metav1.Chunkserver) int64 { return int64(c.GetCapacity()) - int64(c.GetUsed()) }

// outOfSpace is in the problem of a replica that is out of space.
const outOfSpace = "no space"

// TestSmallerDisk overwrites a volume with a snapshot until the smallest disk is full. The hosts could write what that
// disk had reported as free, and no replica runs out of space. Deleting the snapshot makes the cluster healthy.
func TestSmallerDisk(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const first = 32 // MiB
		r, small := newUnevenRack(t)
		f := &filler{t: t, client: r.volume("db", "1G")}
		if f.write(first) {
			t.Fatal("writes were rejected on disks that are not full")
		}
		r.run("volume snapshot create db --name before")
		s := r.AwaitStatus("the report of the writes", time.Minute, func(s clusterStatus) bool {
			return s.GetHealthy() && reported(s, small).GetUsed() >= first*mib
		})
		promised := free(reported(s, small))
		f.next = 0
		f.fillUp()
		if off := f.written() - promised; off < -2*mib || off > 16*mib {
			t.Errorf("%d bytes were written, and %d had been reported as free", f.written(), promised)
		}
		f.refused(20)
		s = r.AwaitStatus("a full disk", time.Minute, func(s clusterStatus) bool { return free(reported(s, small)) == 0 })
		if hasProblem(s, outOfSpace) || strings.Contains(small.Log(), outOfSpace) {
			t.Errorf("a replica has run out of space: %q", s.GetProblems())
		}
		f.verify()

		r.run("volume snapshot delete db@before")
		f.insist(8, roomMax)
		f.unmap(first)
		r.healthy()
		f.verify()
		r.compareAllReplicas()
	})
}

// TestSmallerDiskMissesWrites writes more than the smallest disk holds while its chunkserver is down. It comes back and
// reports that it is out of space. Once the data is unmapped, all its replicas recover.
func TestSmallerDiskMissesWrites(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r, small := newUnevenRack(t)
		host := startLoad(t, r.volume("db", loadVolume))
		f := &filler{t: t, client: r.volume("bulk", "1G")}
		r.healthy()
		small.Kill()
		f.insist(224, 2*time.Minute)
		host.stop() // its writes would be rejected
		host.check("the small disk is down")

		restart(small)
		r.awaitProblem(outOfSpace)
		host.verify("out of space")
		f.verify()

		f.unmap(208)
		r.healthy()
		r.compareAllReplicas()

		r.Chunkservers[0].Kill() // every write now needs the small disk
		host.start()
		host.flow(200)
		host.verify("with the small disk")
		f.verify()
	})
}

// TestRestartOnFullDisks: a chunkserver misses overwrites of all data on full disks, and has no space for raft snapshots beside its
// replicas. Overwrites and locks continue, and the replicas are replaced in place although nothing is deleted.
func TestRestartOnFullDisks(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const size = 32 // MiB
		r := newRack(t, noDisks, "metaserver.copysets-per-chunkserver=3")
		r.addDisks("a", "b", "c")
		r.healthy()
		host := &filler{t: t, client: r.volume("host", "64M --chunk-size 1MiB")}
		host.insist(size, roomMax)
		f := &filler{t: t, client: r.volume("bulk", "1G --chunk-size 1MiB")}
		f.fillUp()
		f.useAllowance()

		r.Chunkservers[2].Kill()
		for range 3 {
			host.overwrite(size)
		}
		f.overwrite(f.next / piecesPerMiB)
		restart(r.Chunkservers[2])
		r.awaitProblem(outOfSpace)
		r.AwaitStatus("the recovery of all replicas", waitMax, func(s clusterStatus) bool {
			host.overwrite(1)
			host.lock()
			return !slices.ContainsFunc(s.GetProblems(), func(p string) bool { return !strings.HasPrefix(p, "Disk ") || !strings.Contains(p, " full") })
		})
		r.compareAllReplicas()

		r.Chunkservers[0].Kill() // every write now needs the new replicas
		host.overwrite(size)
		host.verify()
		f.verify()
	})
}

// TestSnapshotFillsDisk: a snapshot keeps unmapped data until the disks are full. It stays whole, a new one is refused,
// and its deletion gives room.
func TestSnapshotFillsDisk(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const kept = 16 // MiB
		r := smallRack(t, 48, 48, 48)
		old := &filler{t: t, client: r.volume("db", "32MiB")}
		if old.write(kept) {
			t.Fatal("writes were refused on disks that are not full")
		}
		v := &snapped{t: t, rack: r, volume: "db", want: make([]byte, 2*kept*mib)}
		for p := range old.next {
			copy(v.want[p*pieceLen:], piece(p))
		}
		want := v.take("old")
		old.unmap(kept)
		f := &filler{t: t, client: r.volume("bulk", "1GiB")}
		f.fillUp()
		r.awaitProblem("is full, and rejects writes that need new space")
		v.exported("old", want)
		v.run("volume snapshot delete VOL@old")
		v.keeps(0)
		f.insist(kept/4, roomMax)
		f.verify()
		old.verify()
	})
}

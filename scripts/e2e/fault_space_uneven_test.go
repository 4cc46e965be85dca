//go:build e2e

package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// smallerBy is how much smaller the third disk of an uneven rack is. It holds about 100 MiB.
const smallerBy = 128 << 20

// newUnevenRack starts three chunkservers, of which the returned one has a smaller disk.
func newUnevenRack(t *testing.T) (*rack, *rackDisk) {
	r := newRack(t)
	r.addDisk("a", diskSize+smallerBy)
	r.addDisk("b", diskSize+smallerBy)
	return r, r.addDisk("c", diskSize-smallerBy)
}

// free returns the space that a chunkserver reports as free, in bytes.
func (s rackStatus) free(id uint64) int64 {
	for _, c := range s.Chunkservers {
		if c.ID == id {
			return int64(c.Capacity) - int64(c.Used)
		}
	}
	return 0
}

// outOfSpace reports whether the status names a replica that is out of space.
func (s rackStatus) outOfSpace() bool {
	return slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(p, "no space") })
}

// TestFaultSmallerDisk overwrites a volume with a snapshot until the smallest disk is full. The hosts could write what
// that disk had reported as free, and no replica runs out of space. Deleting the snapshot makes the cluster healthy.
func TestFaultSmallerDisk(t *testing.T) {
	long(t)
	r, small := newUnevenRack(t)
	f, id := newFiller(t, r.volume("db", "1G")), r.id(small)
	const first = 32 << 20
	if f.write(first / pieceLen) {
		t.Fatal("writes were rejected on disks that are not full")
	}
	r.run("volume snapshot create db --name before")
	s := r.awaitStatus("the writes are reported", time.Minute, func(s rackStatus) bool {
		return s.Healthy && s.Chunkservers[2].Used >= first
	})
	f.next = 0
	if !f.write(1 << 30 / pieceLen) {
		t.Fatal("1 GiB is written, and the disks are not full")
	}
	written := int64(len(f.held)) * pieceLen
	t.Logf("%d MiB were reported as free, and %d MiB were written", s.free(id)>>20, written>>20)
	if off := written - s.free(id); off < -2<<20 || off > 16<<20 {
		t.Errorf("%d bytes were written, and %d had been reported as free", written, s.free(id))
	}
	f.refused(20)
	s = r.awaitStatus("the small disk is full", time.Minute, func(s rackStatus) bool { return s.free(id) == 0 })
	if s.outOfSpace() || strings.Contains(r.log(small.name), "no space") {
		t.Errorf("a replica has run out of space: %q", s.Problems)
	}
	f.verify("full")

	r.run("volume snapshot delete db@before")
	t.Logf("the snapshot is deleted: 8 MiB written after %v", f.until(8<<20/pieceLen, roomMax).Round(time.Millisecond))
	f.unmap(first / pieceLen)
	r.awaitStatus("healthy", time.Minute, func(s rackStatus) bool { return s.Healthy })
	f.verify("healthy")
	r.compareAllReplicas()
}

// TestFaultSmallerDiskMissesWrites writes more than the smallest disk holds while its chunkserver is down. It comes back
// and reports that it is out of space. Once the data is unmapped, all its replicas recover under a verified load.
func TestFaultSmallerDiskMissesWrites(t *testing.T) {
	long(t)
	r, small := newUnevenRack(t)
	light := mixed
	light.Blocks /= 4
	host := startLoadOn(t, r.volume("db", "64M"), light)
	f := newFiller(t, r.volume("bulk", "1G"))
	r.awaitStatus("healthy", time.Minute, func(s rackStatus) bool { return s.Healthy })
	r.kill(small.name)
	const pieces = 224 << 20 / pieceLen
	f.until(pieces, 2*time.Minute)
	host.stop() // its writes would be rejected
	host.check("the small disk is down", 0)

	r.startDisk(small)
	s := r.awaitStatus("a replica is out of space", time.Minute, rackStatus.outOfSpace)
	t.Logf("%q", s.Problems)
	host.verify("out of space")
	f.verify("out of space")

	began := time.Now()
	f.unmap(pieces - 64)
	r.awaitStatus("healthy", 3*time.Minute, func(s rackStatus) bool { return s.Healthy })
	t.Logf("healthy %v after the UNMAP", time.Since(began).Round(100*time.Millisecond))
	r.compareAllReplicas()

	r.kill(r.disks[0].name) // every write now needs the small disk
	host.begin((*load.Load).Run)
	host.flow(200)
	host.stop()
	host.verify("with the small disk")
	f.verify("with the small disk")
}

// compareAllReplicas fails the test unless the replicas of each copyset are identical.
func (r *rack) compareAllReplicas() {
	r.t.Helper()
	var all []struct{ ID uint64 }
	must(r.t, json.Unmarshal([]byte(r.run("copyset list -o json")), &all))
	for _, c := range all {
		r.run("copyset verify %d", c.ID)
	}
}

//go:build e2e

package e2e

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"
)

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

// TestFaultRestartOnFullDisks: a chunkserver misses overwrites on full disks, and has no space for raft snapshots beside
// its replicas. Overwrites and locks continue, and the replicas are replaced in place although nothing is deleted.
func TestFaultRestartOnFullDisks(t *testing.T) {
	long(t)
	const pieces = 32 << 20 / pieceLen
	r := newRack(t, "copysets-per-chunkserver: 3")
	for _, zone := range []string{"a", "b", "c"} {
		r.addDisk(zone, diskSize)
	}
	r.healthy()
	host := newFiller(t, r.volume("host", "64M --chunk-size 1MiB"))
	host.until(pieces, roomMax)
	f := newFiller(t, r.volume("bulk", "1G --chunk-size 1MiB"))
	if !f.write(1 << 30 / pieceLen) {
		t.Fatal("1 GiB is written, and the disks are not full")
	}
	f.useAllowance()

	r.kill(r.disks[2].name)
	for range 3 {
		host.overwrite(pieces)
	}
	r.startDisk(r.disks[2])
	r.awaitStatus("a replica is out of space", time.Minute, rackStatus.outOfSpace)
	began := time.Now()
	r.awaitStatus("all replicas have recovered", 5*time.Minute, func(s rackStatus) bool {
		host.overwrite(pieces / 4)
		host.lock()
		return !slices.ContainsFunc(s.Problems, func(p string) bool { return !strings.Contains(p, "The disk of chunkserver") })
	})
	t.Logf("recovered after %v", time.Since(began).Round(time.Second))
	r.compareAllReplicas()

	r.kill(r.disks[0].name) // every write now needs the new replicas
	host.overwrite(pieces)
	host.verify("recovered")
	f.verify("recovered")
}

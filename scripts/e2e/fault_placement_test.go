//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// placementMax is how long the scheduler may take to move the replicas of a rack.
const placementMax = 5 * time.Minute

// lightLoad is a verified load on 4 MiB that leaves the machine time for copies.
var lightLoad = load.Config{Blocks: 1024, Depth: 2, MaxBlocks: 8, ReadPct: 50, Pause: 10 * time.Millisecond}

// awaitCopysets waits until the rack is healthy, no replica moves, and all copysets meet a condition.
func (r *rack) awaitCopysets(event string, happened func(copyset) bool) {
	r.t.Helper()
	r.awaitStatus(event, placementMax, func(s rackStatus) bool {
		var list []copyset
		out, _ := r.command("m1", "copyset list -o json").Output()
		return s.Healthy && json.Unmarshal(out, &list) == nil && len(list) > 0 &&
			!slices.ContainsFunc(list, func(c copyset) bool { return c.Operation != nil || !happened(c) })
	})
}

// utilizations returns the lowest and the highest utilization of the disks, in percent.
func (s rackStatus) utilizations() (least, most float64) {
	least = math.Inf(1)
	for _, c := range s.Chunkservers {
		u := 100 * float64(c.Used) / float64(max(c.Capacity, 1))
		least, most = min(least, u), max(most, u)
	}
	return least, most
}

// TestFaultNewDisksRelieveFullOnes fills three disks until writes are rejected, and adds three. The data must spread
// evenly, also across a failover of the metaserver, and the old volume must be writable again.
func TestFaultNewDisksRelieveFullOnes(t *testing.T) {
	long(t)
	const size = 576 << 20
	r := newRack(t, "copysets-per-chunkserver: 24")
	for _, zone := range []string{"a", "b", "c"} {
		r.addDisk(zone, size)
	}
	f := newFiller(t, r.volume("data", "2GiB --chunk-size 1MiB"))
	client := r.volume("load", "4MiB --chunk-size 256KiB")
	if !f.write(size / pieceLen) {
		t.Fatal("the disks did not fill")
	}
	r.awaitStatus("the disks are full", time.Minute, func(s rackStatus) bool { least, _ := s.utilizations(); return least > 95 })

	began := time.Now()
	for _, zone := range []string{"a", "b", "c"} {
		r.addDisk(zone, size)
	}
	r.awaitStatus("the old disks have space", placementMax, func(s rackStatus) bool { _, most := s.utilizations(); return most < 85 })
	l := startLoadOn(t, client, lightLoad)
	for _, name := range []string{"m1/metaserver", "m2/metaserver"} {
		r.kill(name)
		r.start(name)
	}
	even := func(s rackStatus) bool { least, most := s.utilizations(); return most-least <= 5 }
	r.awaitStatus("the disks are within 5 points", placementMax, even)
	r.awaitCopysets("no replica moves", func(copyset) bool { return true })
	least, most := r.awaitStatus("the disks end within 5 points", placementMax, even).utilizations()
	t.Logf("the disks are %.1f to %.1f %% full after %v", least, most, time.Since(began).Round(time.Second))

	l.flow(50)
	l.stop()
	l.check("rebalance", 0)
	l.verify("rebalance")
	if f.write(128) {
		t.Errorf("the old volume is still full\n%s", r.run("chunkserver list"))
	}
	f.verify("after the rebalance")
}

// TestFaultDrainOneReplica drains the only disk with data in a pool without redundancy, and then destroys it.
func TestFaultDrainOneReplica(t *testing.T) {
	r := newRack(t, "replicas: 1")
	old := r.addDisk("a", diskSize)
	l := startLoadOn(t, r.volume("load", "4MiB --chunk-size 256KiB"), lightLoad)
	id := r.id(old)
	r.run("chunkserver drain %d", id)
	r.addDisk("a", diskSize)
	r.awaitCopysets("the disk is drained", func(c copyset) bool { return len(c.Peers) == 1 && c.Peers[0].Chunkserver != id })
	r.kill(old.name)
	l.flow(50)
	l.stop()
	l.check("drain", 0)
	l.verify("drain")
}

// TestFaultZoneChange moves a chunkserver into the zone of another. Afterwards the loss of that zone stops nothing.
func TestFaultZoneChange(t *testing.T) {
	long(t)
	r := newRack(t)
	for i := range 4 {
		r.addDisk(fmt.Sprint("zone-", i), diskSize)
	}
	l := startLoadOn(t, r.volume("load", "4MiB --chunk-size 256KiB"), lightLoad)
	first, moved := r.disks[0], r.disks[3]
	a, b := r.id(first), r.id(moved)
	r.kill(moved.name)
	moved.zone = first.zone
	r.startDisk(moved)
	r.awaitCopysets("no copyset has two replicas in one zone", func(c copyset) bool {
		others := slices.DeleteFunc(slices.Clone(c.Peers), func(p copysetPeer) bool { return p.Chunkserver == a || p.Chunkserver == b })
		return len(c.Peers) == 3 && len(others) == 2
	})
	l.flow(50)
	r.kill(first.name, moved.name)
	l.flow(200)
	l.stop()
	l.check("zone change", 0)
	l.verify("zone change")
}

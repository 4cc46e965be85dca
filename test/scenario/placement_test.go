package scenario

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// awaitCopysets waits until the cluster is healthy, no replica moves, and all copysets meet a condition.
func (r *rack) awaitCopysets(event string, good func([]*metav1.Peer) bool) {
	r.t.Helper()
	r.AwaitStatus(event, waitMax, func(s clusterStatus) bool { return s.GetHealthy() && r.settled(good) })
}

// utilizations returns the lowest and the highest utilization of the disks, in percent.
func utilizations(s clusterStatus) (least, most float64) {
	least = math.Inf(1)
	for _, c := range s.GetChunkservers() {
		u := 100 * float64(c.GetUsed()) / float64(max(c.GetCapacity(), 1))
		least = min(least, u)
		most = max(most, u)
	}
	return least, most
}

// TestNewDisksRelieveFullOnes fills three disks until writes are rejected, and adds three. The data must spread evenly,
// also across a failover of the metaserver, and the old volume must be writable again.
func TestNewDisksRelieveFullOnes(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newRack(t, noDisks, "disk=296MiB metaserver.copysets-per-chunkserver=24")
		r.addDisks("a", "b", "c")
		f := &filler{t: t, client: r.volume("data", "2GiB --chunk-size 1MiB")}
		client := r.volume("load", loadVolume)
		f.fillUp()
		r.AwaitStatus("full disks", time.Minute, func(s clusterStatus) bool {
			least, _ := utilizations(s)
			return least > 95
		})

		r.addDisks("a", "b", "c")
		r.AwaitStatus("space on the old disks", waitMax, func(s clusterStatus) bool {
			_, most := utilizations(s)
			return most < 85
		})
		host := startLoad(t, client)
		r.restartMetaservers()
		even := func(s clusterStatus) bool {
			least, most := utilizations(s)
			return most-least <= 5
		}
		r.AwaitStatus("disks within 5 points", waitMax, even)
		r.AwaitStatus("the end of all moves", waitMax, func(s clusterStatus) bool {
			// The data fills one disk, so it is at the limit of what a zone can heal with its other one.
			other := slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() != "pool-too-full-to-heal" })
			return !other && r.settled(func([]*metav1.Peer) bool { return true })
		})
		r.AwaitStatus("disks that end within 5 points", waitMax, even)

		host.flow(50)
		host.verify("rebalance")
		if f.write(32) {
			t.Errorf("the old volume is still full\n%s", r.run("chunkserver list"))
		}
		f.verify()
	})
}

// TestDrainOneReplica drains the only disk with data in a pool without redundancy, and then destroys it.
func TestDrainOneReplica(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, noDisks, "metaserver.replicas=1")
		old := r.addDisk("a")
		host := startLoad(t, r.volume("load", loadVolume))
		id := r.id(old)
		r.script.Must("drain %d", id)
		r.addDisk("a")
		r.awaitCopysets("the end of the drain", func(peers []*metav1.Peer) bool { return len(peers) == 1 && peers[0].GetChunkserver() != id })
		old.Kill()
		host.flow(50)
		host.verify("drain")
	})
}

// TestZoneChange moves a chunkserver into the zone of another. Afterwards the loss of that zone stops nothing.
func TestZoneChange(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "chunkservers=4")
		host := startLoad(t, r.volume("load", loadVolume))
		first, moved := r.Chunkservers[0], r.Chunkservers[3]
		ids := []uint64{r.id(first), r.id(moved)}
		moved.Kill()
		moved.Config.Zone = first.Config.Zone
		restart(moved)
		r.awaitCopysets("one replica in each zone", func(peers []*metav1.Peer) bool {
			others := slices.DeleteFunc(slices.Clone(peers), func(p *metav1.Peer) bool { return slices.Contains(ids, p.GetChunkserver()) })
			return len(peers) == 3 && len(others) == 2
		})
		host.flow(50)
		first.Kill()
		moved.Kill()
		host.flow(200)
		host.verify("zone change")
	})
}

// task is a task in the output of "cluster tasks".
type task struct {
	Kind     string
	Transfer *struct {
		Done  uint64 `json:"done_bytes"`
		Total uint64 `json:"total_bytes"`
		Rate  uint64 `json:"bytes_per_second"`
		Left  uint64 `json:"seconds_left"`
	}
}

// followTask waits until the cluster is healthy with n replicas. Meanwhile there must be one task of the kind, ahead of
// its moves, whose progress never decreases. It returns the most bytes that the task has reported as done.
func (r *rack) followTask(kind string, n int) (done uint64) {
	r.t.Helper()
	r.AwaitStatus("health after the task "+kind, waitMax, func(s clusterStatus) bool {
		var tasks []task
		r.decode("cluster tasks", &tasks)
		if at := slices.IndexFunc(tasks, func(t task) bool { return t.Kind == kind }); at >= 0 {
			x := tasks[at].Transfer
			if at != 0 || x.Done < done || x.Done > x.Total || x.Rate > 0 && x.Done < x.Total && x.Left == 0 {
				r.t.Errorf("%s is task %d with %+v, after %d bytes", kind, at, *x, done)
			}
			done = x.Done
		}
		return s.GetHealthy() && r.settled(func(peers []*metav1.Peer) bool { return len(peers) == n })
	})
	return done
}

// awaitRemedy waits for an alarm whose remedy contains a text.
func (r *rack) awaitRemedy(id, text string) {
	r.t.Helper()
	r.AwaitStatus(id+": "+text, time.Minute, func(s clusterStatus) bool {
		return slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == id && strings.Contains(a.GetRemedy(), text) })
	})
}

// TestPoolGrows grows one machine with one replica to three machines with three, while a host reads and writes.
// The cluster then loses the first machine, rebuilds it, and goes back to one replica.
func TestPoolGrows(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newRack(t, noDisks, "metaserver.replicas=1 metaserver.operations=1")
		first := r.addDisk("a")
		host := startLoad(t, r.volume("db", loadVolume))
		host.flow(200)

		says(t, r.run("pool set default --replicas 3"), "in 2 more zones")
		r.awaitRemedy("copysets-degraded", "in a zone other than a")
		second := r.addDisk("b")
		r.addDisk("c")
		if r.followTask("replicas", 3) == 0 {
			t.Error("the task has reported no progress")
		}
		host.flow(100)
		host.check("growing")

		old := r.id(first)
		first.Kill()
		r.awaitRemedy("chunkserver-down", "replace the disk and start its daemon with an empty directory")
		host.flow(200)
		host.verify("without the first machine")

		host = startLoad(t, r.volume("logs", loadVolume))
		replaceDisk(first)
		r.followTask("rebuild", 3)
		r.AwaitStatus("the advice to remove the disk", time.Minute, func(s clusterStatus) bool {
			return strings.Contains(strings.Join(s.GetNotes(), " "), "ashlar disk remove")
		})
		r.script.Must("forget %d", old)

		r.refused("pool set default --replicas 1", "loses data permanently", "--force")
		r.run("pool set default --replicas 1 --force")
		r.followTask("replicas", 1)
		r.script.Must("drain %d", r.id(second))
		r.followTask("drain", 1)
		second.Kill()
		host.flow(200)
		host.verify("with one replica")
		says(t, r.run("pool list"), "USABLE FREE", "default")
	})
}

// TestDrainWaitsForNoTick: the replacement of an empty replica takes only the metaserver's rounds. A new member's first
// message does not wait for raft's next tick.
func TestDrainWaitsForNoTick(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const copysets, replacementMax = 100, 180 * time.Millisecond
		r := newRack(t, "open workers=0 chunkservers=3 gateways=1", fmt.Sprint("metaserver.copysets-per-chunkserver=", copysets))
		r.run("volume create v --size 100MiB --chunk-size 1MiB")
		r.healthy()
		time.Sleep(15 * time.Second) // the copysets quiesce
		r.addDisk("zone-4")
		began := time.Now()
		r.script.Must("drain 3")
		r.script.Must("wait 1h drained 3")
		took := time.Since(began)
		if took > copysets*replacementMax {
			t.Errorf("the drain took %v, want at most %v", took, copysets*replacementMax)
		}
	})
}

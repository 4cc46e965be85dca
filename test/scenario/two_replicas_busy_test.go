package scenario

import (
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// This file has returns of a replica while hosts keep writing.

// TestTwoReplicasReturnBesideFastWriter: a replica that keeps up votes again, although it always lacks the latest writes.
func TestTwoReplicasReturnBesideFastWriter(t *testing.T) {
	sizedScenario(t, 256*mib, func(t *testing.T) {
		r := newLimitedRack(t, 1, twoDisks, "gateways=2", oneCopyset)
		r.awaitBothCurrent()
		absent := r.Chunkservers[1]
		absent.Stop()
		absent.Disk.SetSyncDelay(5 * time.Millisecond)
		r.limit(simnet.Gbit)
		defer r.load((*initiator.Session).Write, 2, mib, 10*time.Millisecond)()
		restart(absent)
		r.awaitEach("two current replicas", 15*time.Second, func(c *metav1.Copyset) bool { return len(c.GetTwoCopies().GetCurrent()) == 2 })
	})
}

// TestTwoReplicasReturnOfManyCopysets: each copyset has missed little, but together they need the link for 20 s. No write waits
// for that.
func TestTwoReplicasReturnOfManyCopysets(t *testing.T) {
	const writeMax = time.Second
	scenario(t, func(t *testing.T) {
		r := newLimitedRack(t, 1, twoDisks, "gateways=2 metaserver.copysets-per-chunkserver=24")
		r.awaitBothCurrent()
		absent := r.Chunkservers[1]
		absent.Stop()
		r.fill()
		time.Sleep(2 * time.Second) // those writes took no time, and would count as in flight
		r.limit(20 * simnet.Mbit)
		restart(absent)

		var writes sync.WaitGroup
		for n := range 300 {
			writes.Go(func() {
				began := time.Now()
				r.command(r.hosts[0], (*initiator.Session).Write, n%(bulkVolume/mib), make([]byte, 4096<<(n%5/4*5)))
				if took := time.Since(began); took > writeMax {
					t.Errorf("write %d took %v", n, took)
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
		writes.Wait()
		r.awaitBothCurrent()
		r.compareAllReplicas()
	})
}

// TestTwoReplicasReturnOfSlowDisk: enough missed entries are in flight to keep a disk with slow syncs busy.
func TestTwoReplicasReturnOfSlowDisk(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newLimitedRack(t, 1, twoDisks, "gateways=2 metaserver.copysets-per-chunkserver=8")
		r.awaitBothCurrent()
		absent := r.Chunkservers[1]
		absent.Stop()
		r.fill()
		r.limit(simnet.Gbit)
		restart(absent)
		absent.Disk.SetSyncDelay(300 * time.Millisecond)
		defer r.load((*initiator.Session).Write, 4, 256<<10, 150*time.Millisecond)()
		r.awaitEach("two current replicas", 30*time.Second, func(c *metav1.Copyset) bool { return len(c.GetTwoCopies().GetCurrent()) == 2 })
	})
}

package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// This file has takeovers for which the evidence is easy to misread.

// TestTwoReplicasDataFileHangs: large writes hang outside the log, which is not yet a stall when hosts have waited long enough.
// The other disk continues, whichever it is.
func TestTwoReplicasDataFileHangs(t *testing.T) {
	for n := range 2 {
		t.Run(fmt.Sprint("disk-", n+1), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				s := session(t, r.volume("v", loadVolume))
				hung, release := context.WithCancel(t.Context())
				defer release()
				r.Chunkservers[n].Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
					if changes(op) && strings.Contains(fmt.Sprint(op), "/store/") {
						<-hung.Done()
					}
					return vfstest.Fault{}
				})
				for i := range uint64(32) {
					must(t, s.Write(t.Context(), i*512, 512, slices.Repeat([]byte{1}, 256<<10)))
				}
				r.awaitAlone(r.Chunkservers[1-n])
			})
		})
	}
}

// TestTwoReplicasOtherPoolHasOneCopy: a machine has the only copy of one pool, and fails. The other pool continues.
func TestTwoReplicasOtherPoolHasOneCopy(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.run("pool create archive --replicas 2")
		inArchive := func(s *testcluster.Chunkserver) { s.Config.Pool = "archive" }
		r.AddChunkserver(r.a, inArchive)
		failing := r.AddChunkserver(r.b, inArchive)
		r.script.Must("wait ashlar volume create old --size 2MiB --pool archive")
		r.healthy()
		time.Sleep(20 * time.Second)
		failing.Disk.SetFailed(true)
		time.Sleep(time.Minute)

		r.powerOff(r.a)
		r.awaitAlone(r.diskOf(r.b))
		r.pausedAtMost(machinePause, "the power cut")
	})
}

// TestTwoReplicasIdleHostOutlastsWitness: a host is logged in without any request, while one machine is off for long.
func TestTwoReplicasIdleHostOutlastsWitness(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t)
		r.activate(r.w)
		s := session(t, r.volume("v", loadVolume))
		block := make([]byte, 4096)
		must(t, s.Write(t.Context(), 0, 512, block))
		time.Sleep(10 * time.Second)

		r.shutDown(r.b)
		time.Sleep(4 * time.Minute)
		r.powerOff(r.w)
		ctx, cancel := context.WithTimeout(t.Context(), takeoverPause)
		defer cancel()
		must(t, s.Write(ctx, 0, 512, block))
	})
}

// TestTwoReplicasWithoutHosts: a machine stays current however long it is off.
func TestTwoReplicasWithoutHosts(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t)
		r.activate(r.w)
		r.script.Must("wait ashlar volume create v --size 2MiB")
		time.Sleep(10 * time.Second)
		r.withoutTakeover("m2 is off", func() {
			r.shutDown(r.b)
			time.Sleep(15 * time.Minute)
			r.powerOn(r.b)
		})
	})
}

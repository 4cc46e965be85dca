package scenario

import (
	"bytes"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// This file has the cases in which the metadata, a gateway or a replica of a pool with two replicas has missed a takeover.

// TestTwoReplicasNewest: both disks lose synced writes, with a takeover or a return, and are accepted with the file NEWEST.
func TestTwoReplicasNewest(t *testing.T) {
	for _, lost := range []string{"takeover", "return"} {
		t.Run(lost, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, threeDisks, twoDisks, oneCopyset)
				a, b := r.Chunkservers[0], r.Chunkservers[1]
				db := r.volume("db", "128M")
				r.awaitBothCurrent()
				writeChunks(t, db, 1)
				synced := []*testcluster.Disk{a.Disk.Copy(), b.Disk.Copy()}
				b.Kill()
				r.readAlone(db, a)
				if lost == "return" {
					time.Sleep(time.Second)
					synced[0] = a.Disk.Copy()
					restart(b)
					r.awaitBothCurrent()
				}

				a.Kill()
				b.Kill()
				for n, s := range r.Chunkservers {
					s.Disk = synced[n]
					f, err := s.Disk.Files().Open(s.Config.Dir+"/NEWEST", vfs.CreateMissing)
					must(t, err)
					must(t, f.Close())
					restart(s)
				}
				r.awaitBothCurrent()
				r.compareAllReplicas()
				a.Kill()
				r.readAlone(db, b)
				expectChunks(t, db, 1)
			})
		})
	}
}

// TestTwoReplicasDamageWithTwoHistories: both histories have the same terms and indexes, but neither repairs the other.
func TestTwoReplicasDamageWithTwoHistories(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t, oneCopyset, "chunkserver.checkpoint-every=1s")
		a, b := r.diskOf(r.a), r.diskOf(r.b)
		db := r.volume("db", "4M")
		write := func(lba uint64, text string) {
			must(t, session(t, db).Write(t.Context(), lba, 512, withOwnChecksum(text)))
			db.Close()
		}
		r.awaitBothCurrent()
		write(0, "first history")
		r.powerOff(r.b)
		r.Metaservers[0].Kill()
		r.Metaservers[2].Kill()
		revert := r.Etcd.Save()
		r.Metaservers[2].Start()
		r.readAlone(db, a)
		for range 20 { // this history is the longer one
			write(64, "other block")
		}
		r.damage(a, "first history")

		a.Kill()
		r.Gateways[0].Kill()
		r.powerOff(r.w)
		r.Metaservers[2].WipeDir()
		revert()
		r.Etcd.Start()
		r.powerOn(r.b, r.w)
		r.Gateways[0].Start()
		write(0, "second history")
		r.awaitAlone(b)

		a.Start()
		r.AwaitAlarm("copysets-diverged", time.Minute)
		says(t, r.try("chunkserver scrub --all --wait").Output, "1 damaged, 0 repaired")
		b.Stop()
		r.script.Must("wait ashlar cluster salvage --lost 2 --apply --yes")
		r.run("volume accept db")
		got := make([]byte, layout.BlockSize)
		err := session(t, db).Read(t.Context(), 0, 512, got)
		if err == nil && !bytes.Equal(got, withOwnChecksum("first history")) {
			t.Errorf("the block has %q", got[:16])
		}
	})
}

// TestTwoReplicasGatewayMissesReturn: a gateway that reaches no metaserver finds a replica that it knows only as a learner.
func TestTwoReplicasGatewayMissesReturn(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, twoDisks)
		a, b := r.Chunkservers[0], r.Chunkservers[1]
		db := r.volume("db", "128M")
		r.awaitBothCurrent()
		b.Stop()
		r.readAlone(db, a)
		time.Sleep(5 * time.Second) // the gateway learns of that
		writeChunks(t, db, 1)

		r.Gateways[0].Cut(r.Metaservers[0].Daemon)
		restart(b)
		time.Sleep(30 * time.Second)
		a.Stop()
		expectChunks(t, db, 1)
		r.awaitAlone(b)
	})
}

package scenario

import (
	"bytes"
	"context"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// This file has the failures of a pool with two replicas.

// TestTwoReplicasMachineFails cuts the power of each storage machine in turn. The second survivor has only what it has caught up.
func TestTwoReplicasMachineFails(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		peers := r.peerIDs()
		for _, m := range []*testcluster.Machine{r.a, r.b} {
			r.powerOff(m)
			r.pausedAtMost(machinePause, "the loss of "+m.Name)
			r.awaitAlone(r.diskOf(r.other(m)))
			says(t, strings.ToLower(r.run("cluster status")), "one copy since")
			r.powerOn(m)
			r.awaitBothCurrent()
			r.pausedAtMost(takeoverPause, "the return of "+m.Name)
		}
		r.nothingIsLost()
		if now := r.peerIDs(); !slices.Equal(now, peers) {
			t.Errorf("replicas were rebuilt: the peers are %v, and were %v", now, peers)
		}
	})
}

// stall blocks all changes of disks until the returned function is called. It begins with the next write to the raft log. A stall
// that begins elsewhere, such as between two log segments, counts only after 10 s, like a slow checkpoint.
func stall(t *testing.T, servers ...*testcluster.Chunkserver) (release func()) {
	stalled, release := context.WithCancel(t.Context())
	for _, s := range servers {
		var begun atomic.Bool
		s.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpWriteAt && strings.HasSuffix(op.Base(), ".log") {
				begun.Store(true)
			}
			if begun.Load() && changes(op) {
				<-stalled.Done()
			}
			return vfstest.Fault{}
		})
	}
	return release
}

// TestTwoReplicasDiskFails breaks each disk in turn, while its machine runs.
func TestTwoReplicasDiskFails(t *testing.T) {
	for name, fail := range map[string]func(*witnessRack, *testcluster.Chunkserver) (repair func()){
		"killed": func(_ *witnessRack, s *testcluster.Chunkserver) func() {
			s.Kill()
			return s.Start
		},
		"isolated": func(r *witnessRack, s *testcluster.Chunkserver) func() {
			s.Isolate()
			return r.Heal
		},
		"stalled": func(r *witnessRack, s *testcluster.Chunkserver) func() { return stall(r.t, s) },
		"errors": func(_ *witnessRack, s *testcluster.Chunkserver) func() {
			s.Disk.SetFailed(true)
			return func() {
				s.Disk.SetFailed(false)
				s.Stop()
				s.Start()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				for _, m := range []*testcluster.Machine{r.a, r.b} {
					repair := fail(r, r.diskOf(m))
					r.pausedAtMost(takeoverPause, "the disk of "+m.Name)
					r.awaitAlone(r.diskOf(r.other(m)))
					repair()
					r.awaitBothCurrent()
					r.pausedAtMost(takeoverPause, "its return")
				}
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasIdleDiskFails: a disk that fails while no host writes is taken over too, so that a later loss of the witness stops nothing.
func TestTwoReplicasIdleDiskFails(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.stopHosts("before")
		time.Sleep(time.Minute) // the copysets quiesce
		r.diskOf(r.b).Disk.SetFailed(true)
		r.awaitAlone(r.diskOf(r.a))
		r.powerOff(r.b, r.w)
		r.diskOf(r.b).Disk.SetFailed(false)
		r.hosts = r.hosts[:1] // the other one would need a metaserver to change its gateway
		r.hosts[0].start()
		r.pausedAtMost(takeoverPause, "without the others")
		r.powerOn(r.b, r.w)
		r.nothingIsLost()
	})
}

// TestTwoReplicasWitnessFails: hosts notice nothing, although the witness has the active metaserver.
func TestTwoReplicasWitnessFails(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.activate(r.w)
		r.withoutTakeover("the loss of the witness", func() {
			r.powerOff(r.w)
			time.Sleep(30 * time.Second)
			r.pausedAtMost(unnoticed, "without the witness")
			r.powerOn(r.w)
		})
		r.nothingIsLost()
	})
}

// TestTwoReplicasFullDisk: growth stops while both vote, and overwrites continue. A replica that has missed more than fits stays
// a learner, until data is deleted.
func TestTwoReplicasFullDisk(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newRack(t, noDisks, "two-replicas")
		large := r.addDisk("a", ofSize(diskSize+smallerBy))
		small := r.addDisk("b", ofSize(diskSize-smallerBy))
		f := &filler{t: t, client: r.volume("bulk", "1G")}
		r.awaitBothCurrent()
		f.fillUp()
		f.refused(20)
		f.overwrite(8)
		r.AwaitAlarm("disk-full", time.Minute)
		if n := r.takeovers(); n > 0 {
			t.Errorf("a full disk has caused %d takeovers", n)
		}

		small.Kill()
		r.readAlone(f.client, large)
		f.insist(96, 2*time.Minute)
		restart(small)
		r.awaitProblem(outOfSpace)
		f.overwrite(8)
		f.verify()
		r.refused("machine ok-to-stop " + large.Machine.Name)

		f.unmap(f.next/piecesPerMiB - 16)
		r.awaitBothCurrent()
		r.compareAllReplicas()
		large.Kill()
		r.readAlone(f.client, small)
		f.verify()
	})
}

// TestTwoReplicasAloneWithoutWitness: the survivor continues when the witness fails too. After a restart it waits for either machine.
func TestTwoReplicasAloneWithoutWitness(t *testing.T) {
	for back := 1; back <= 2; back++ {
		t.Run(fmt.Sprint("machine-", back+1), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.powerOff(r.b)
				r.pausedAtMost(machinePause, "the takeover")
				r.powerOff(r.w)
				time.Sleep(20 * time.Second)
				r.pausedAtMost(unnoticed, "without the witness")

				r.diskOf(r.a).Kill()
				r.diskOf(r.a).Start()
				r.waits(20*time.Second, "after the restart")
				r.powerOn(r.Machines[back])
				r.longestPause("two machines run")
				r.powerOn(r.b, r.w)
				r.nothingIsLost()
			})
		})
	}
}

// leaveOutdated lets machine b miss writes, and then be the only storage machine that runs.
func (r *witnessRack) leaveOutdated() {
	r.powerOff(r.b)
	r.awaitAlone(r.diskOf(r.a))
	r.longestPause("without machine-2")
	r.powerOff(r.a)
	r.powerOn(r.b)
}

// TestTwoReplicasOnlyOutdatedIsLeft: I/O waits for the machine with the current data, and the status names it.
func TestTwoReplicasOnlyOutdatedIsLeft(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.leaveOutdated()
		r.waits(25*time.Second, "only the outdated replicas run")
		r.AwaitAlarm("no-quorum", time.Minute)
		says(t, r.run("cluster status"), r.a.Name)
		r.powerOn(r.a)
		r.longestPause("the return")
		r.nothingIsLost()
	})
}

// TestTwoReplicasSurvivorFailsDuringCatchUp: the survivor dies at each step of the other's return. That one continues only if it
// has everything. Each step has its own cluster, because a replica that has crashed before would wait instead of returning.
func TestTwoReplicasSurvivorFailsDuringCatchUp(t *testing.T) {
	long(t)
	for after := 200 * time.Millisecond; after < 8*time.Second; after += 700 * time.Millisecond {
		t.Run(after.String(), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				survivor, absent := r.diskOf(r.a), r.diskOf(r.b)
				r.setSyncDelay(30 * time.Millisecond)
				absent.Kill()
				r.awaitAlone(survivor)
				r.longestPause("alone")
				absent.Start()
				time.Sleep(after)
				survivor.Kill()
				time.Sleep(12 * time.Second)
				survivor.Start()
				r.awaitBothCurrent()
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasSalvageFromOutdated: the plan says since when writes are lost, and exactly those are.
func TestTwoReplicasSalvageFromOutdated(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, twoDisks)
		current, outdated := r.Chunkservers[0], r.Chunkservers[1]
		db := r.volume("db", "128M")
		r.awaitBothCurrent()
		writeChunks(t, db, 1)
		outdated.Kill()
		r.readAlone(db, current)
		since := time.UnixMilli(r.copysets()[0].GetTwoCopies().GetOneCopySinceUnixMs())
		writeChunks(t, db, 2)
		time.Sleep(3 * time.Minute) // the plan must not have the time of the loss
		replaceDisk(current)
		restart(outdated)

		r.AwaitAlarm("no-quorum", time.Minute)
		says(t, r.script.Must("wait ashlar cluster salvage --lost 1"), since.UTC().Format("15:04:"))
		r.salvage("1")
		r.run("volume accept db")
		expectChunks(t, db, 1)
		writeChunks(t, db, 3)
		r.awaitBothCurrent()
		outdated.Kill()
		r.readAlone(db, current)
		expectChunks(t, db, 3)
	})
}

// TestTwoReplicasWitnessFailsFirst: without the witness nobody takes over, until either machine returns.
func TestTwoReplicasWitnessFailsFirst(t *testing.T) {
	for _, back := range []int{0, 2} {
		t.Run(fmt.Sprint("machine-", back+1), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.powerOff(r.w)
				time.Sleep(10 * time.Second)
				r.powerOff(r.a)
				r.waits(20*time.Second, "one machine runs")
				r.powerOn(r.Machines[back])
				r.longestPause("two machines run")
				r.powerOn(r.a, r.w)
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasPowerCut: any two machines resume without a command.
func TestTwoReplicasPowerCut(t *testing.T) {
	for last := range 3 {
		t.Run(fmt.Sprint("without machine-", last+1), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.powerOff(r.Machines...)
				time.Sleep(5 * time.Second)
				r.powerOn(r.Machines[(last+1)%3], r.Machines[(last+2)%3])
				r.pausedAtMost(time.Minute, "the power cut")
				r.powerOn(r.Machines[last])
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasOlderMetadata restores metadata that lists both replicas as current, while both run, and while one is outdated.
func TestTwoReplicasOlderMetadata(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		a, b := r.diskOf(r.a), r.diskOf(r.b)
		r.run("metadata backup $DIR/before")
		a.Kill()
		r.awaitAlone(b)
		restart(a)
		r.awaitBothCurrent()
		r.longestPause("a takeover that the backup lacks")
		r.restoreMetadata("before", "db-1")
		r.awaitBothCurrent()
		r.pausedAtMost(takeoverPause, "the restore")

		b.Kill()
		r.pausedAtMost(takeoverPause, "a takeover after the restore")
		r.awaitAlone(a)
		r.restoreMetadata("before", "db-1")
		r.pausedAtMost(takeoverPause, "a restore with one copy")

		r.stopHosts("before the volumes are withheld")
		a.Kill()
		restart(b)
		r.loseMetadata("before")
		time.Sleep(time.Minute)
		r.awaitEach("no leader among the outdated replicas", 0, func(c *metav1.Copyset) bool {
			return c.GetLeader() == 0 && len(c.GetTwoCopies().GetCurrent()) == 0
		})
		a.Start()
		r.nothingIsLost()
	})
}

// withOwnChecksum returns a block that ends in its own CRC32C. All such blocks have the same checksum.
func withOwnChecksum(text string) []byte {
	body := make([]byte, layout.BlockSize-crc32.Size)
	copy(body, text)
	return binary.LittleEndian.AppendUint32(body, crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)))
}

// damage flips a bit in the blocks that start with the texts.
func (r *rack) damage(s *testcluster.Chunkserver, texts ...string) {
	r.t.Helper()
	for _, text := range texts {
		r.await("a checkpoint with "+text, func() bool {
			blocks, err := s.Disk.Damage([]byte(text))
			must(r.t, err)
			return blocks > 0
		})
	}
}

// TestTwoReplicasDamage: each replica repairs the other. While one copy is current, a damaged block fails, until the other returns
// with the same version. An older version with an equal checksum is never returned.
func TestTwoReplicasDamage(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, twoDisks, oneCopyset, "chunkserver.checkpoint-every=1s")
		a, b := r.Chunkservers[0], r.Chunkservers[1]
		r.CreateVolume("db", 4*mib)
		host := r.Attach("db")
		write := func(at int64, text string) {
			_, err := host.WriteAt(withOwnChecksum(text), at*mib)
			must(t, err)
		}
		// isDamaged fails the test unless a block has the text, or a medium error.
		isDamaged := func(at int64, text string) bool {
			t.Helper()
			got := make([]byte, layout.BlockSize)
			_, err := host.ReadAt(got, at*mib)
			if status, ok := errors.AsType[*initiator.StatusError](err); ok && status.Key == 0x03 {
				return true
			}
			if err != nil || !bytes.Equal(got, withOwnChecksum(text)) {
				t.Fatalf("the block %q has %q (error: %v)", text, got[:16], err)
			}
			return false
		}
		for at, text := range []string{"first block", "second block", "unchanged block", "old version"} {
			write(int64(at), text)
		}
		r.awaitBothCurrent()
		r.damage(a, "first block")
		r.damage(b, "second block")
		r.run("chunkserver scrub --all --wait")

		b.Stop()
		write(3, "new version")
		r.awaitAlone(a)
		r.damage(a, "unchanged block", "new version")
		a.Stop() // it forgets its caches
		restart(a)
		if isDamaged(0, "first block") || !isDamaged(2, "unchanged block") || !isDamaged(3, "new version") {
			t.Fatal("with one copy, exactly the damaged blocks must fail")
		}

		b.Start()
		r.await("the repair of the unchanged block", func() bool {
			isDamaged(3, "new version")
			return !isDamaged(2, "unchanged block")
		})
		r.try("chunkserver scrub --all --wait") // the new version has another copy only if the log has had it
		if isDamaged(3, "new version") {
			write(3, "new version")
			r.run("chunkserver scrub --all --wait")
		}
		r.awaitBothCurrent()
		r.compareAllReplicas()
		a.Kill()
		if isDamaged(1, "second block") || isDamaged(2, "unchanged block") || isDamaged(3, "new version") {
			t.Error("the returned replica has a damaged block")
		}
	})
}

// TestTwoReplicasDiffer: two replicas cannot outvote each other, so both stay, with an alarm.
func TestTwoReplicasDiffer(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, twoDisks, oneCopyset, "chunkserver.checkpoint-every=1s")
		r.filledVolume("db", mib)
		r.awaitBothCurrent()
		peers := r.peerIDs()
		id := r.copysets()[0].GetId()
		odd := r.Chunkservers[1]
		time.Sleep(3 * time.Second) // for a checkpoint, or the log would overwrite the block
		odd.Stop()
		must(t, odd.Disk.Forge(layout.CopysetID(id), layout.ChunkID{Volume: 1}, withOwnChecksum("forged")))
		restart(odd)
		r.awaitBothCurrent()

		r.refused(fmt.Sprint("copyset verify ", id), "differ")
		alarm := r.AwaitAlarm("replicas-differ", time.Minute)
		time.Sleep(time.Minute)
		if now := r.peerIDs(); !slices.Equal(now, peers) {
			t.Errorf("a replica was replaced: the peers are %v, and were %v", now, peers)
		}

		members := r.copysets()[0].GetPeers()
		forged := members[slices.IndexFunc(members, func(p *metav1.Peer) bool { return p.GetChunkserver() == 2 })]
		list, rebuild := fmt.Sprint("copyset verify ", id, " --last"), fmt.Sprint("copyset replace-peer ", id, " --peer ", forged.GetId())
		says(t, alarm.GetRemedy(), list, rebuild)
		r.refused(list, "differ")
		r.run(rebuild + " --wait")
		r.AwaitHealthy(time.Minute)
		r.run(fmt.Sprint("copyset verify ", id))
	})
}

// TestTwoReplicasRevertedWitness reverts etcd to a time before a takeover, as the snapshot of a virtual machine does. The outdated
// machine then continues too. When both meet, both are kept and hosts are refused, until a salvage chooses one.
func TestTwoReplicasRevertedWitness(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t)
		a, b := r.diskOf(r.a), r.diskOf(r.b)
		db := r.volume("db", "128M")
		r.awaitBothCurrent()
		writeChunks(t, db, 1)
		r.powerOff(r.b)
		r.Metaservers[0].Kill() // the snapshot is taken before the takeover
		r.Metaservers[2].Kill()
		revert := r.Etcd.Save()
		r.Metaservers[2].Start()
		writeChunks(t, db, 2)
		r.awaitAlone(a)

		r.powerOff(r.a, r.w)
		r.Metaservers[2].WipeDir()
		revert()
		r.Etcd.Start()
		r.powerOn(r.b, r.w)
		other := load.NewClient(initiator.Config{Target: targetPrefix + "db", Name: hostName}, r.Gateways[1].Address)
		r.readAlone(other, b)
		other.Close()

		r.powerOn(r.a)
		alarm := r.AwaitAlarm("copysets-diverged", time.Minute)
		time.Sleep(time.Minute)
		r.awaitEach("two histories", time.Second, func(c *metav1.Copyset) bool { return c.GetTwoCopies().GetDiverged() })
		db.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if s, err := db.Session(ctx); err == nil && s.Read(ctx, 0, 512, make([]byte, 512)) == nil {
			t.Error("a host can read a volume with two histories")
		}

		says(t, alarm.GetRemedy(), "cluster salvage --lost")
		b.Stop()
		r.script.Must("wait ashlar cluster salvage --lost 2 --apply --yes")
		r.run("volume accept db")
		expectChunks(t, db, 2)
		replaceDisk(b)
		r.awaitBothCurrent()
		r.compareAllReplicas()
	})
}

// TestTwoReplicasRebuildWithDamage: a new replica reads as zeros. That is no copy of a damaged block with the checksum of zeros,
// and must not leave the copyset with one replica.
func TestTwoReplicasRebuildWithDamage(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, twoDisks, oneCopyset, "chunkserver.checkpoint-every=1s")
		r.CreateVolume("db", mib)
		block := withOwnChecksum("damaged block")
		ofZeros := withOwnChecksum("")
		subtle.XORBytes(block, block, ofZeros)
		if layout.CRC(block) != layout.CRC(make([]byte, layout.BlockSize)) {
			t.Fatal("the block lacks the checksum of zeros")
		}
		host := r.Attach("db")
		_, err := host.WriteAt(block, 0)
		must(t, err)
		r.awaitBothCurrent()
		r.Chunkservers[1].LoseDisk()
		_, err = host.ReadAt(make([]byte, layout.BlockSize), layout.BlockSize) // for the takeover
		must(t, err)
		r.damage(r.Chunkservers[0], "damaged block")
		restart(r.Chunkservers[1])
		r.awaitEach("the rebuild", time.Minute, func(c *metav1.Copyset) bool {
			return hasVoters(c, 2) && slices.Contains(c.GetTwoCopies().GetCurrent(), 3)
		})
		if _, err := host.ReadAt(block, 0); err == nil {
			t.Errorf("the damaged block reads as %q", block[:16])
		}
	})
}

// setSyncDelay slows all disks.
func (r *rack) setSyncDelay(d time.Duration) {
	for _, s := range r.Chunkservers {
		s.Disk.SetSyncDelay(d)
	}
}

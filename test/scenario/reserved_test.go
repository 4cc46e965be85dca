package scenario

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// smallChunks lets volumes of a few MiB spread over the copysets.
const smallChunks = " --chunk-size 1MiB"

// reservedVolume creates and exports a reserved volume of so many MiB.
func (r *rack) reservedVolume(name string, size uint32) *filler {
	r.t.Helper()
	return &filler{t: r.t, client: r.volume(name, fmt.Sprintf("%dMiB --reserve%s", size, smallChunks))}
}

// crowd lets a thin volume take all the space that it can get.
func (r *rack) crowd() *filler {
	r.t.Helper()
	f := &filler{t: r.t, client: r.volume("bulk", "1GiB --reserve=false"+smallChunks)}
	f.fillUp()
	return f
}

// mustWrite writes the first size MiB of a reserved volume.
func (f *filler) mustWrite(size uint32) {
	f.t.Helper()
	f.next = 0
	if f.write(size) {
		f.t.Fatalf("a write to a reserved volume was refused after %d bytes", f.written())
	}
}

// TestReservedVolumeOnFullDisks: a thin volume gets what is not reserved, and no more, also after an UNMAP of the reserved one.
func TestReservedVolumeOnFullDisks(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const size = 12 // MiB
		r := smallRack(t, 32, 32, 32)
		capacity := int64(r.status().GetChunkservers()[0].GetCapacity())
		db := r.reservedVolume("db", size)
		bulk := r.crowd()
		if off := bulk.written() - (capacity - size*mib); off < -mib || off > mib {
			t.Errorf("the thin volume has got %d of %d bytes beside a reservation of %d MiB", bulk.written(), capacity, size)
		}
		time.Sleep(10 * time.Second)
		status := r.run("cluster status")
		says(t, status, "rites to volume bulk that need new space")
		if strings.Contains(status, "I/O continues") {
			t.Errorf("the status does not count the reserved space:\n%s", status)
		}
		db.mustWrite(size)

		db.unmap(size)
		time.Sleep(time.Minute)
		if !bulk.write(2) {
			t.Error("the thin volume has got what the reserved one has unmapped")
		}
		db.mustWrite(size)
		filled(t, db.client, 0, size, 0)
		bulk.verify()

		db.unmap(size)
		r.run("volume set db --reserve=false")
		bulk.insist(size/2, roomMax)
	})
}

// TestReservedVolumeWithSnapshots: a snapshot is taken only if the volume can be written whole afterwards.
func TestReservedVolumeWithSnapshots(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const size = 12 // MiB
		r := smallRack(t, 48, 48, 48)
		db := r.reservedVolume("db", size)
		db.mustWrite(size)
		r.run("volume snapshot create db --name first")
		db.mustWrite(2)
		time.Sleep(3 * time.Second)
		r.run("volume snapshot create db --name second") // it needs only what was written since
		bulk := r.crowd()
		if bulk.written() < 8*mib {
			t.Errorf("the thin volume has got only %d bytes", bulk.written())
		}

		db.mustWrite(size)
		time.Sleep(3 * time.Second)
		r.refused("volume snapshot create db --name third", "is reserved", "lacks 12.", "ashlar volume set db --reserve=false")
		r.refused("volume resize db --size 20MiB --yes", "cannot be reserved", "lacks 8")
		db.mustWrite(size)

		r.run("volume snapshot delete db@first")
		r.run("volume snapshot delete db@second")
		r.script.Must("wait ashlar volume snapshot create db --name third")
		bulk.write(16)
		db.mustWrite(size)
		filled(t, db.client, 0, size, 0)
		bulk.verify()
	})
}

// TestReservationRacesWithHost: the metaserver's figures allow a reservation, but a host has just taken the space.
func TestReservationRacesWithHost(t *testing.T) {
	long(t)
	for name, command := range map[string]string{
		"create":   "volume create late --size 8MiB --reserve" + smallChunks,
		"set":      "volume set thin --reserve",
		"resize":   "volume resize db --size 16MiB --yes",
		"snapshot": "volume snapshot create db --name late",
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := smallRack(t, 32, 32, 32)
				db := r.reservedVolume("db", 8)
				db.mustWrite(8)
				r.volume("thin", "8MiB"+smallChunks)
				bulk := &filler{t: t, client: r.volume("bulk", "1GiB"+smallChunks)}
				time.Sleep(3 * time.Second)
				before := r.run("volume list | grep -v bulk") + r.run("volume snapshot list db")

				bulk.insist(9, roomMax) // within one heartbeat
				r.refused(command, "lacks")
				time.Sleep(3 * time.Second)
				if after := r.run("volume list | grep -v bulk") + r.run("volume snapshot list db"); after != before {
					t.Errorf("the refused command has changed\n%s\nto\n%s", before, after)
				}
				bulk.insist(3, roomMax)
				db.mustWrite(8)
			})
		})
	}
}

// TestReservedWithoutMetaservers: disks that restart know the reservations, and what the snapshots have, by themselves.
func TestReservedWithoutMetaservers(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const size = 12 // MiB
		r := smallRack(t, 48, 48, 48)
		db := r.reservedVolume("db", size)
		db.mustWrite(size)
		r.run("volume snapshot create db --name first")
		db.mustWrite(size / 2)
		bulk := &filler{t: t, client: r.volume("bulk", "1GiB"+smallChunks)}
		bulk.insist(1, roomMax)

		for _, m := range r.Metaservers {
			m.Kill()
		}
		for _, s := range r.Chunkservers {
			s.Kill()
			s.Start()
			time.Sleep(10 * time.Second)
		}
		bulk.fillUp()
		if bulk.written() < 10*mib {
			t.Errorf("the thin volume has got only %d bytes", bulk.written())
		}
		db.mustWrite(size)
		filled(t, db.client, 0, size, 0)
	})
}

// unevenRack starts a pool of two or three replicas, of which the returned disk is the smallest.
func unevenRack(t *testing.T, replicas int) (r *rack, small *testcluster.Chunkserver) {
	settings := map[int]string{2: "two-replicas"}[replicas]
	r = newRack(t, settings, noDisks)
	for i, capacity := range []int64{64, 64, 40}[3-replicas:] {
		small = r.addDisk(fmt.Sprint("zone-", i+1), withCapacity(capacity))
	}
	r.healthy()
	return r, small
}

// withTwoAndThreeReplicas runs a scenario on each kind of unevenRack.
func withTwoAndThreeReplicas(t *testing.T, f func(t *testing.T, r *rack, small *testcluster.Chunkserver)) {
	long(t)
	for _, replicas := range []int{2, 3} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r, small := unevenRack(t, replicas)
				f(t, r, small)
			})
		})
	}
}

// TestReservedAfterRebootAndLoss: while the smallest disk is down, thin volumes get its room, and no more. So it can stand in for
// a machine that is lost later.
func TestReservedAfterRebootAndLoss(t *testing.T) {
	withTwoAndThreeReplicas(t, func(t *testing.T, r *rack, small *testcluster.Chunkserver) {
		const size = 16 // MiB
		db := r.reservedVolume("db", size)
		bulk := &filler{t: t, client: r.volume("bulk", "1GiB"+smallChunks)}
		time.Sleep(10 * time.Second)
		small.Kill()
		time.Sleep(3 * time.Second)
		bulk.insist(12, time.Minute)
		bulk.fillUp()
		r.refused("volume create late --size 8MiB --reserve"+smallChunks, "lacks")
		restart(small)
		time.Sleep(time.Minute)

		r.Chunkservers[0].Kill()
		time.Sleep(30 * time.Second)
		db.mustWrite(size)
		filled(t, db.client, 0, size, 0)
		bulk.verify()
	})
}

// TestReservedBesideDiskThatShrank: a disk has lost space that it owes. The reserved volume can still be written, and the disk
// recovers once there is room.
func TestReservedBesideDiskThatShrank(t *testing.T) {
	withTwoAndThreeReplicas(t, func(t *testing.T, r *rack, small *testcluster.Chunkserver) {
		const size = 12 // MiB
		db := r.reservedVolume("db", size)
		bulk := &filler{t: t, client: r.volume("bulk", "1GiB"+smallChunks)}
		bulk.insist(14, roomMax)
		small.Stop()
		small.Config.Capacity -= 11 * mib
		small.Start()
		time.Sleep(time.Minute)

		db.mustWrite(size)
		bulk.unmap(14)
		r.healthy()
		filled(t, db.client, 0, size, 0)
		r.compareAllReplicas()
	})
}

// TestReservedDuringSlowRebuild: a copy keeps the overwritten blocks of its copyset, but not at the expense of a reserved volume.
func TestReservedDuringSlowRebuild(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const size = 24 // MiB
		r := newRack(t, noDisks, "two-replicas metaserver.recover-after=10s")
		r.addDisk("a", withCapacity(40))
		lost := r.addDisk("b", withCapacity(40))
		r.healthy()
		db := r.reservedVolume("db", size)
		db.mustWrite(size)
		r.crowd()
		lost.Kill()
		time.Sleep(20 * time.Second)
		db.mustWrite(1)
		port := r.addDisk("c", withCapacity(128)).Machine.Port()
		port.SetRate(2 * simnet.Mbit)
		time.Sleep(5 * time.Second)
		for range 2 {
			db.mustWrite(size)
		}

		port.SetRate(0)
		r.await("the rebuild", func() bool { return !hasProblem(r.status(), "Replicas are missing") })
		filled(t, db.client, 0, size, 0)
	})
}

// TestInterruptedReservation: a reservation that does not fit leaves nothing behind if its metaserver or its caller goes away.
func TestInterruptedReservation(t *testing.T) {
	long(t)
	for i, command := range []string{"volume set thin --reserve", "volume resize db --size 18MiB --yes", "volume create late --size 10MiB --reserve" + smallChunks} {
		for _, failover := range []bool{true, false} {
			t.Run(fmt.Sprint(i, failover), func(t *testing.T) {
				scenario(t, func(t *testing.T) {
					r := smallRack(t, 32, 32, 32)
					db := r.reservedVolume("db", 8)
					r.volume("thin", "10MiB"+smallChunks)
					bulk := &filler{t: t, client: r.volume("bulk", "1GiB"+smallChunks)}
					time.Sleep(3 * time.Second)
					before := r.run("volume list | grep -v bulk")

					bulk.insist(9, roomMax) // within one heartbeat
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					done := r.background(ctx, io.Discard, command)
					time.Sleep(300 * time.Millisecond)
					if active := r.Active(); failover {
						active.Stop()
						active.Start()
					} else {
						cancel()
					}
					if <-done == nil {
						t.Error("the command has succeeded")
					}
					time.Sleep(10 * time.Second)
					if after := r.run("volume list | grep -v bulk"); after != before || bulk.write(3) {
						t.Errorf("the space was not given back:\n%s", after)
					}
					db.mustWrite(8)
				})
			})
		}
	}
}

// TestRefusalLeavesHostsAlone: what a thin volume shares with its snapshot counts before any disk enforces the reservation.
func TestRefusalLeavesHostsAlone(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 48, 48, 48)
		vm := &filler{t: t, client: r.volume("vm", "24MiB"+smallChunks)}
		vm.insist(24, roomMax)
		r.run("volume snapshot create vm --name s")
		time.Sleep(3 * time.Second)
		began := time.Now()
		r.refused("volume set vm --reserve", "lacks")
		if took := time.Since(began); took >= 500*time.Millisecond {
			t.Errorf("the disks were asked: the refusal took %v", took)
		}
	})
}

func withCapacity(size int64) func(*testcluster.Chunkserver) {
	return func(s *testcluster.Chunkserver) {
		s.Config.Capacity = size * mib
		s.Config.Reserve = 8 * mib
	}
}

// TestReservationSurvivesMetadataRestore: the copysets know of reservations that are newer than the backup.
func TestReservationSurvivesMetadataRestore(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const size = 6 // MiB
		r := smallRack(t, 32, 32, 32)
		changed := &filler{t: t, client: r.volume("changed", "6MiB"+smallChunks)}
		r.run("metadata backup $DIR/before")
		r.run("volume set changed --reserve")
		r.run("volume create added --size 6MiB --reserve" + smallChunks)
		r.loseMetadata("before")
		r.awaitBack("added")
		r.await("the reservations", func() bool { return r.shown("changed").GetReserved() && r.shown("added").GetReserved() })

		added := &filler{t: t, client: r.export("added")}
		r.crowd()
		changed.mustWrite(size)
		added.mustWrite(size)
	})
}

// TestReservedVolumeNeedsItsDisks: a disk stays if the others could take its data, but not what it owes.
func TestReservedVolumeNeedsItsDisks(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 32, 32, 32, 32)
		r.run("volume create db --size 24MiB --reserve" + smallChunks)
		r.refused("disk remove 4 --yes", "MiB")
		r.run("volume set db --reserve=false")
		r.run("disk remove 4 --yes --no-wait")
	})
}

// TestRollbackOfReservedVolume: the rollback keeps the present content, and so needs its space again.
func TestRollbackOfReservedVolume(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const size = 8 // MiB
		r := smallRack(t, 48, 48, 48)
		db := r.reservedVolume("db", size)
		db.mustWrite(size)
		r.run("volume snapshot create db --name good")
		bulk := r.crowd()
		db.mustWrite(size)
		r.refused("volume rollback db --to good --attached --yes", "is reserved", "lacks")

		bulk.unmap(size + 2)
		r.script.Must("wait ashlar volume rollback db --to good --attached --yes")
		bulk.fillUp()
		db.mustWrite(size)
	})
}

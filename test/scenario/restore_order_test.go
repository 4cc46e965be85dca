package scenario

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// cancelSealedMove cancels a move to the pool "fast" that has sealed all copysets, while their disks are down. The seals stay.
// The backup "during" has the running move. beforeCancel may stop the disk of the new copy too.
func (v *snapped) cancelSealedMove(beforeCancel func()) {
	v.t.Helper()
	r := v.rack
	ctx, cancel := context.WithCancel(v.t.Context())
	var writers sync.WaitGroup
	for w := range 2 { // the switch waits behind their transactions
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				_, _ = r.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: fmt.Sprint(targetPrefix, "busy-", w, "-", i)})
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	v.moveUntilSealed("fast")
	r.Metaservers[0].Kill()
	cancel()
	writers.Wait()

	r.Etcd.SetWriteDelay(0)
	for _, s := range r.Chunkservers[:3] {
		s.Stop()
	}
	beforeCancel()
	r.Metaservers[0].Start()
	r.status()
	r.run("metadata backup $DIR/during")
	v.run("volume move VOL --cancel")
}

// restartOldPool starts the disks that cancelSealedMove has stopped. No metaserver can release their seals.
func (r *rack) restartOldPool() {
	r.Etcd.Stop()
	for _, s := range r.Chunkservers[:3] {
		s.Start()
	}
}

// TestRestoreAfterCanceledSwitch: seals alone do not show that the new copy still exists. The old one has the only data.
func TestRestoreAfterCanceledSwitch(t *testing.T) {
	t.Run("the new copy is deleted, and returns last", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r := newRack(t, threeDisks)
			fast := r.addPool(1024)
			v := r.attach("golden", r.golden())
			v.cancelSealedMove(func() {})
			r.await("the deletion of the new copy", func() bool { return reported(r.status(), fast).GetSpace().GetContent() == 0 })
			time.Sleep(10 * time.Second)
			fast.Stop()
			r.restartOldPool()

			r.loseMetadata("during")
			time.Sleep(10 * time.Second)
			restart(fast)
			if r.awaitBack("golden").GetPool() != "default" {
				t.Fatal("the volume has the deleted copy")
			}
			v.whole("restored")
		})
	})
	t.Run("the new copy is about to be deleted", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r := newRack(t, threeDisks)
			fast := r.addPool(1024)
			v := r.attach("golden", r.golden())
			v.cancelSealedMove(fast.Stop)
			r.run("metadata backup $DIR/canceled")
			r.restartOldPool()

			r.loseMetadata("canceled")
			move := r.awaitBack("golden").GetMove()
			restart(fast)
			r.purgeLeftover(move.GetId())
			v.whole("restored")
		})
	})
	t.Run("another restore has chosen the copy that is about to be deleted", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r := newRack(t, threeDisks)
			fast := r.addPool(1024)
			v := r.attach("golden", r.golden())
			v.cancelSealedMove(fast.Stop)
			r.run("metadata backup $DIR/canceled")
			r.useCanceledCopy(fast)

			r.loseMetadata("canceled")
			if r.awaitBack("golden").GetPool() != "fast" {
				t.Fatal("the volume has the deleted copy")
			}
			time.Sleep(time.Minute)
			v.whole("restored twice")
		})
	})
}

// useCanceledCopy restores the backup from before cancelSealedMove has canceled. That puts the new copy into use, and deletes
// the old one.
func (r *rack) useCanceledCopy(fast *testcluster.Chunkserver) {
	r.t.Helper()
	r.restartOldPool()
	r.loseMetadata("during")
	restart(fast)
	r.awaitBack("golden")
	r.awaitPoolData("default", 0)
}

// TestRestoreCanceledSwitchWithoutDescriptions: a backup from before the first descriptions does not delete the copy that is now in use.
func TestRestoreCanceledSwitchWithoutDescriptions(t *testing.T) {
	for _, when := range []string{"before", "after"} {
		t.Run(when+" the descriptions", func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, threeDisks)
				r.DropDescriptions.Store(true)
				fast := r.addPool(1024)
				v := r.attach("golden", r.golden())
				v.cancelSealedMove(fast.Stop)
				r.run("metadata backup $DIR/canceled")
				r.useCanceledCopy(fast)
				r.run("metadata backup $DIR/later")
				if when == "after" {
					r.DropDescriptions.Store(false)
					r.run("volume label golden described=yes")
					r.healthy()
					time.Sleep(2 * time.Second)
				}

				r.loseUndescribed("canceled")
				time.Sleep(20 * time.Second)
				if when == "before" {
					r.run("recover --yes --metadata-file $DIR/later")
				}
				r.awaitBack("golden")
				if when == "before" { // nothing describes what has happened since the first restore
					r.run("volume accept golden")
				}
				v.whole("restored twice")
			})
		})
	}
}

// TestDeletionWaitsForHeartbeats: etcd is set back with its own tools, to a pending deletion of the copy that is now in use. The
// metaserver reaches the disk before any heartbeat shows that the metadata is old.
func TestDeletionWaitsForHeartbeats(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		fast := r.addPool(1024)
		v := r.attach("golden", r.golden())
		v.cancelSealedMove(fast.Stop)
		saved, err := r.Etcd.Client().Get(t.Context(), "/ashlar/", clientv3.WithPrefix())
		must(t, err)
		r.useCanceledCopy(fast)
		time.Sleep(15 * time.Second) // until the disks have marks that the saved metadata lacks

		meta := r.Metaservers[0]
		meta.Kill()
		r.Etcd.Wipe()
		r.Etcd.Start()
		etcd := r.Etcd.Client()
		for _, kv := range saved.Kvs {
			if kv.Lease == 0 {
				_, err := etcd.Put(t.Context(), string(kv.Key), string(kv.Value))
				must(t, err)
			}
		}
		for _, s := range r.Chunkservers {
			simnet.Current().Firewall(s.Node, meta.Node)
		}
		meta.Start()
		time.Sleep(10 * time.Second)
		simnet.Current().Heal()

		r.await("the later copy", func() bool { return r.awaitBack("golden").GetPool() == "fast" })
		v.whole("set back")
	})
}

// switchWithoutOldDisk moves a new volume out of the pool "fast", whose disk fails before it has deleted the old copy.
func (r *rack) switchWithoutOldDisk(fast *testcluster.Chunkserver) {
	r.t.Helper()
	image := r.golden()
	r.run("volume create db --from $DIR/golden.raw --chunk-size 1M --pool fast")
	v := r.attach("db", image)
	v.moveUntilSealed("default")
	fast.Kill()
	r.Etcd.SetWriteDelay(0)
	r.await("the switch", func() bool { return r.shown("db").GetPool() == "default" })
	v.write(0, mib)
}

// TestRestoreFindsOldCopyOfDeletedVolume: the old copy has missed the last writes, and that the volume has lost its LUN.
func TestRestoreFindsOldCopyOfDeletedVolume(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		fast := r.addPool(1024)
		r.switchWithoutOldDisk(fast)
		r.run("target unmap --yes %sdb --lun 0", targetPrefix)
		r.run("volume delete db --now")
		r.run("metadata backup $DIR/deleted")

		r.loseMetadata("deleted")
		restart(fast)
		r.awaitBack("db")
		says(t, r.try("cluster status --verbose").Output, "ashlar volume accept db")
	})
}

// TestRestoreReportsLeftoverCopy: the disk of a copy that the backup was about to delete returns after the reconciliation.
func TestRestoreReportsLeftoverCopy(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		fast := r.addPool(1024)
		r.switchWithoutOldDisk(fast)
		r.run("metadata backup $DIR/moved")

		r.loseMetadata("moved")
		r.awaitBack("db")
		restart(fast)
		r.purgeLeftover(r.shown("db").GetId())
	})
}

// purgeLeftover waits for the alarm about an unused copy in the pool "fast", and frees its space.
func (r *rack) purgeLeftover(id uint64) {
	r.t.Helper()
	r.AwaitAlarm("volume-unrecorded", waitMax)
	time.Sleep(10 * time.Second) // a purge covers only the copysets whose leaders have reported
	r.run("volume purge %d", id)
	r.awaitPoolData("fast", 0)
	r.healthy()
}

// TestRestoreRightAfterSwitch: a volume that the metadata lacks has only the description from during its move.
func TestRestoreRightAfterSwitch(t *testing.T) {
	for _, last := range []string{"old", "new"} {
		t.Run("the "+last+" pool returns last", func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, threeDisks)
				fast := r.addPool(1024)
				r.run("metadata backup $DIR/before")
				v := r.attach("golden", r.golden())
				v.moveUntilSealed("fast")
				fast.Kill()
				r.Etcd.SetWriteDelay(0)
				r.awaitPoolData("default", 0)

				away := r.Chunkservers[3:]
				if last == "old" {
					away = r.Chunkservers[:3]
					for _, s := range away {
						s.Stop()
					}
					r.Etcd.Stop()
					fast.Start()
				}
				r.loseMetadata("before")
				time.Sleep(20 * time.Second)
				r.restartMetaservers()
				for _, s := range away {
					s.Start()
				}
				r.awaitBack("golden")
				v.whole("restored")
			})
		})
	}
}

// TestRestoreAcceptedAsDiskReturns: an acceptance does not discard a layout that a copyset has just reported.
func TestRestoreAcceptedAsDiskReturns(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		away := r.addPool(1024)
		r.run("volume create db --size 4MiB --chunk-size 1MiB --pool fast")
		r.run("metadata backup $DIR/before")
		r.run("volume resize db --size 8MiB")
		r.script.Must("write db one 0 8MiB")
		r.script.Must("logout db")
		away.Stop()

		r.loseMetadata("before")
		away.Start()
		for range 300 {
			_, _ = r.Admin.AcceptVolume(t.Context(), &metav1.AcceptVolumeRequest{Name: "db"}) // it may be refused
			time.Sleep(50 * time.Millisecond)
		}
		if size := r.awaitBack("db").GetSize(); size != 8*mib {
			t.Fatalf("the volume has %d bytes", size)
		}
		r.script.Must("verify db one 0 8MiB")
	})
}

// TestRestoreFindsStaleDescriptionFirst: the disk that returns first has missed that a volume has left the trash.
func TestRestoreFindsStaleDescriptionFirst(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "metaserver.trash-keep=1h")
		stale := r.addPool(1024)
		current := r.addSecondDisk()
		r.run("metadata backup $DIR/before")
		const volumes = 6
		for i := range volumes {
			r.run("volume create v%d --size 3MiB --chunk-size 1MiB --pool fast", i)
			r.run("volume delete v%d", i)
		}
		time.Sleep(time.Second)
		stale.Stop()
		for i := range volumes {
			r.run("volume undelete v%d", i)
		}
		time.Sleep(5 * time.Second)
		current.Stop()
		r.Etcd.Stop()
		stale.Start()

		r.loseMetadata("before")
		time.Sleep(10 * time.Second)
		restart(current)
		for i := range volumes {
			r.awaitBack(fmt.Sprint("v", i))
		}
	})
}

// TestRestoreKeepsLaterSecrets: a volume returns to its target together with the secrets that this had last.
func TestRestoreKeepsLaterSecrets(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		targets := []string{"added", "changed", "same"}
		for _, name := range targets {
			r.run("target create %s", targetPrefix+name)
		}
		r.run("target allow %sadded --no-chap --initiator %s", targetPrefix, hostName)
		r.protect("changed", "a-stolen-secret")
		r.protect("same", "a-third-secret")
		r.run("metadata backup $DIR/before")
		r.protect("added", "a-first-secret")
		r.protect("changed", "a-later-secret")
		for _, name := range targets {
			r.run("volume create %s --size 1MiB", name)
			r.run("target map %s --lun 0 --volume %s", targetPrefix+name, name)
		}
		time.Sleep(time.Second)

		r.loseMetadata("before")
		for name, secret := range map[string]string{"added": "a-first-secret", "changed": "a-later-secret", "same": "a-third-secret"} {
			if luns := r.awaitBack(name).GetMappedTo(); len(luns) != 1 {
				t.Errorf("volume %s has the LUNs %v", name, luns)
			}
			r.wantOnlySecret(targetPrefix+name, secret, "", "a-stolen-secret")
		}
	})
}

// TestRestoreResizesPurgedVolume: a volume without data has no description that a resize could wait for.
func TestRestoreResizesPurgedVolume(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.run("volume create db --size 4MiB --chunk-size 1MiB")
		r.run("metadata backup $DIR/before")
		r.run("volume delete db --now")
		r.loseMetadata("before")
		r.awaitBack("db")
		r.run("volume resize db --size 8MiB")
	})
}

package scenario

import (
	"fmt"
	"io"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestFirstSnapshotOnFullDisks: a new schedule does not stop a host that only overwrites. An unmapped volume gets its snapshot.
func TestFirstSnapshotOnFullDisks(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 48, 48, 48)
		db := &filler{t: t, client: r.volume("db", "8MiB")}
		db.insist(8, roomMax)
		(&filler{t: t, client: r.volume("bulk", "1GiB")}).fillUp()
		r.AwaitAlarm("disk-full", waitMax)
		time.Sleep(10 * time.Second)
		r.refused("volume snapshot create db --name s", "is full", "unmap the volume first")
		r.run("volume snapshot schedule db --every 1m --keep 1")
		time.Sleep(2 * time.Minute)
		db.overwrite(8)

		r.unexport("db")
		r.run("volume snapshot create db --name s")
	})
}

// TestOlderRestoreGoesFirst: of two restores that no longer fit together, one ends.
func TestOlderRestoreGoesFirst(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newRecoverySite(newRack(t, withWorker).withDisks(128, 128, 128)) // 106 MiB for jobs
		r.imported("db", 32)
		r.run("backup create db --wait")
		id := r.onlyBackup()
		host := &filler{t: t, client: r.volume("host", "64MiB")}
		r.Workers[0].Kill()
		r.run("backup restore db@%s --to one", id)
		r.run("backup restore db@%s --to two", id)
		host.insist(32, roomMax)
		time.Sleep(10 * time.Second)
		r.Workers[0].Start()
		r.await("the end of the first restore", func() bool { return r.shown("one").GetState() == metav1.VolumeState_VOLUME_STATE_ACTIVE })
	})
}

// TestWriteAfterDeletionKeepsTrash: a write that meets the report from before a deletion purges nothing.
func TestWriteAfterDeletionKeepsTrash(t *testing.T) {
	long(t)
	for _, pause := range []time.Duration{0, 300 * time.Millisecond, 600 * time.Millisecond} {
		t.Run(fmt.Sprint(pause), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := smallRack(t, 80, 80, 80)
				r.imported("old", 4)
				r.imported("big", 32)
				r.run("volume snapshot create big --name s")
				(&filler{t: t, client: r.export("big")}).unmap(32)
				bulk := &filler{t: t, client: r.volume("bulk", "1GiB")}
				bulk.fillUp()
				r.run("volume delete old")
				time.Sleep(time.Minute + pause)

				r.run("volume snapshot delete big@s")
				if bulk.write(1) {
					t.Error("the write was refused")
				}
				time.Sleep(10 * time.Second)
				says(t, r.deletedNames(), "old")
			})
		})
	}
}

// TestMoveThatJustFits: what a move has written does not count against its rest.
func TestMoveThatJustFits(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 128, 128, 128) // 106 MiB for jobs
		r.imported("db", 51)
		time.Sleep(10 * time.Second)
		done := r.background(t.Context(), io.Discard, "volume move db --wait")
		r.await("the end of the move", func() bool { return len(done) > 0 })
		must(t, <-done)
	})
}

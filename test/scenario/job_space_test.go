package scenario

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// withWorker is noDisks with a worker. A disk of 64 MiB has 52 MiB for hosts, of which jobs may fill 49.4 MiB.
const withWorker = noDisks + " workers=1"

// runAction runs a command of the status as it is printed.
func (r *rack) runAction(a *metav1.Action) {
	r.t.Helper()
	r.run("%s", strings.TrimPrefix(action.Line(a.GetCommand(), a.GetArguments()), "ashlar "))
}

// awaitSpaceWait waits until the status says that a job waits for space, and returns the command that cancels it.
func (r *rack) awaitSpaceWait(job, volume string) *metav1.Action {
	r.t.Helper()
	a := r.AwaitAlarm("work-stuck", waitMax)
	says(r.t, a.GetText(), "The "+job+" of volume "+volume, "waiting for space")
	cancel := a.GetActions()[len(a.GetActions())-1]
	says(r.t, r.run("cluster status"), action.Line(cancel.GetCommand(), cancel.GetArguments()))
	return cancel
}

// onlyBackup returns the id of the backup. Unlike "latest", it needs no worker.
func (r *rack) onlyBackup() string {
	var backups []struct{ ID string }
	r.decode("backup list", &backups)
	return backups[0].ID
}

// TestJobsAreRefused: each kind of job is refused if it does not fit, alone or beside the others.
func TestJobsAreRefused(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRecoverySite(newRack(t, withWorker).withDisks(64, 64, 64))
		r.imported("db", 16)
		r.imported("web", 16)
		r.run("volume snapshot create db --name s")
		r.run("volume clone db@s copy")
		r.run("backup create db,web --wait")
		r.awaitSpace(map[string]int64{"volumes": 32})
		id := r.onlyBackup()
		r.refused("backup restore "+id+" --suffix -2", "the group of volume", "about 32.0 MiB", "lacks 14.")
		r.refused("volume create large --from "+r.image(20), "the import writes about 20.0 MiB", "lacks 2.")

		// Zeroes take no space.
		zeroes := r.script.Dir + "/zeroes"
		must(t, os.WriteFile(zeroes, make([]byte, 64*mib), 0o600))
		r.run("volume create large --from %s", zeroes)

		r.Workers[0].Kill()
		r.run("backup restore db@%s --to db-2", id)
		for _, line := range []string{
			"backup restore web@" + id + " --to web-2", "volume create new --from " + r.image(16), "volume flatten copy", "volume move web",
		} {
			r.refused(line, "does not fit", "that other jobs have yet to write", "lacks 14.")
		}
		r.run("volume delete db-2")
		r.run("volume flatten copy --wait")
		r.awaitSpace(map[string]int64{"volumes": 48})
		r.run("volume delete copy --now")
		r.Workers[0].Start()
		r.healthy()

		b := newRecoverySite(r.second(withWorker).withDisks(40, 40, 40))
		b.refused("standby create --volumes db,web", "the standby writes about 32.0 MiB", "lacks")
		says(t, b.run("cluster recover"), "the recovery writes about 32.0 MiB", "lacks")
		b.run("standby create --volumes db --wait")
	})
}

// TestRestoreWaitsForSpace: hosts take the space of a restore that has started.
func TestRestoreWaitsForSpace(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRecoverySite(newRack(t, withWorker).withDisks(64, 64, 64))
		r.imported("db", 16)
		r.run("backup create db --wait")
		id := r.onlyBackup()
		host := &filler{t: t, client: r.volume("host", "64MiB")}
		for _, cancel := range []bool{true, false} {
			r.awaitSpace(map[string]int64{"volumes": 16})
			r.Workers[0].Kill()
			r.run("backup restore db@%s --to back", id)
			host.first, host.next = 0, 0
			host.write(24)
			r.awaitSpace(map[string]int64{"volumes": 40})
			r.Workers[0].Start()
			command := r.awaitSpaceWait("restore", "back")
			says(t, r.run("backup jobs"), "waiting", "lacks 6.", "ashlar backup cancel")
			if host.write(11) {
				t.Fatal("the restore has taken space from the host")
			}
			if cancel {
				r.runAction(command)
			}
			host.unmap(35)
			r.healthy()
		}
		r.await("the restore ends", func() bool { return r.shown("back").GetState() == metav1.VolumeState_VOLUME_STATE_ACTIVE })
		filled(t, r.export("back"), 0, 16, 0)
	})
}

// TestStandbyWaitsForSpace: the disks stop a standby whose source has grown, and it continues when there is space.
func TestStandbyWaitsForSpace(t *testing.T) {
	scenario(t, func(t *testing.T) {
		a := newRecoverySite(newRack(t, recoverySettings))
		db := &filler{t: t, client: a.volume("db", "64MiB")}
		db.write(4)
		a.run("backup create db --wait")
		b := newRecoverySite(a.second(withWorker).withDisks(64, 64, 64))
		host := &filler{t: t, client: b.volume("host", "64MiB")}
		host.write(32)
		b.run("standby create --volumes db --wait")
		db.write(20)
		a.run("backup create db --wait")
		if command := b.awaitSpaceWait("standby", "db"); command.GetCommand() != "standby delete" {
			t.Errorf("the status offers %v", command)
		}
		b.stopsAtLimit()
		host.unmap(32)
		b.awaitSpace(map[string]int64{"volumes": 24})
		b.healthy()
		b.run("standby promote db")
		filled(t, b.export("db"), 0, 24, 0)
	})
}

// stopsAtLimit checks that a job has filled the disks to 95 %, give or take the writes in flight.
func (r *rack) stopsAtLimit() {
	r.t.Helper()
	for _, c := range r.status().GetChunkservers() {
		if percent := 100 * float64(c.GetUsed()) / float64(c.GetCapacity()); percent < 94 || percent > 99 {
			r.t.Errorf("a job has filled disk %d to %.1f %%", c.GetId(), percent)
		}
	}
}

// TestImportWaitsForSpace: an import whose size nobody knows stops at the limit, at a worker and at the metaserver. It purges
// nothing from the trash, and continues when there is space.
func TestImportWaitsForSpace(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]string{"worker": withWorker, "metaserver": noDisks} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, settings).withDisks(128, 128, 128)
				r.imported("old", 64)
				r.run("volume delete old")
				done := r.background(t.Context(), io.Discard, "volume create new --size 64MiB --from "+r.compressed(r.image(64)))
				if command := r.awaitSpaceWait("import", "new"); command.GetCommand() != "volume delete" {
					t.Errorf("the status offers %v", command)
				}
				time.Sleep(30 * time.Second)
				r.awaitSpaceWait("import", "new")
				r.stopsAtLimit()
				r.run("volume purge old")
				must(t, <-done)
				r.healthy()
				filled(t, r.export("new"), 0, 64, 0)
			})
		})
	}
}

// compressed returns a copy of a file in gzip's format.
func (r *rack) compressed(file string) string {
	data, err := os.ReadFile(file)
	must(r.t, err)
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.NoCompression)
	_, err = w.Write(data)
	must(r.t, errors.Join(err, w.Close(), os.WriteFile(file+".raw.gz", packed.Bytes(), 0o600)))
	return file + ".raw.gz"
}

// TestFlattenWaitsForSpace: a host takes the space of a flatten that has started.
func TestFlattenWaitsForSpace(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 256, 256, 256) // jobs may fill 220.4 MiB
		r.imported("golden", 96)
		r.run("volume snapshot create golden --name s")
		r.run("volume clone golden@s vm")
		host := &filler{t: t, client: r.volume("host", "256MiB")}
		host.write(20)
		r.run("volume flatten vm")
		if host.write(20) {
			t.Fatal("the flatten has taken space from the host")
		}
		if command := r.awaitSpaceWait("flatten", "vm"); command.GetCommand() != "volume flatten" {
			t.Errorf("the status offers %v", command)
		}
		host.unmap(40)
		r.run("volume flatten vm --wait")
		r.healthy()
	})
}

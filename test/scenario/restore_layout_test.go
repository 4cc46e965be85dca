package scenario

import (
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// loseUndescribed is loseMetadata for a cluster that has dropped its descriptions so far. It stores them from now on.
func (r *rack) loseUndescribed(file string) string {
	r.t.Helper()
	r.DropDescriptions.Store(false)
	return r.loseMetadata(file)
}

// loseMetadata replaces the metadata with a backup in $DIR. The command returns when nothing more can be done.
func (r *rack) loseMetadata(file string) string {
	r.t.Helper()
	r.Etcd.Wipe()
	r.Etcd.Start()
	r.await("the metaservers notice", func() bool { return strings.Contains(r.try("cluster status --timeout 3s").Output, "ashlar recover") })
	return r.run("recover --yes --metadata-file $DIR/%s --older", file)
}

// awaitBack waits until a volume is listed and reconciled.
func (r *rack) awaitBack(volume string) *metav1.Volume {
	r.t.Helper()
	var v *metav1.Volume
	r.await("the return of volume "+volume, func() bool {
		v, _ = r.Admin.ShowVolume(r.t.Context(), &metav1.ShowVolumeRequest{Name: volume})
		return v != nil && !v.GetReconciling()
	})
	return v
}

// addSecondDisk adds a disk to the pool of addPool, and waits until both disks have copysets.
func (r *rack) addSecondDisk() *testcluster.Chunkserver {
	r.t.Helper()
	s := r.addDisk("fast", func(s *testcluster.Chunkserver) {
		s.Config.Pool = "fast"
		s.Config.Capacity = 1024 * mib
		s.Config.Reserve = 8 * mib
	})
	r.await("copysets on the second disk", func() bool { return reported(r.status(), s).GetLeaders() > 0 })
	r.healthy()
	return s
}

// TestRestoreWhileDiskIsAway restores metadata that knows neither a volume's new copysets nor their disks. One of those disks
// returns much later than any timeout. The host waits for it, and reads no zeroes.
func TestRestoreWhileDiskIsAway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		v := r.attach("golden", r.golden())
		first := v.take("first")
		r.run("metadata backup $DIR/before")
		r.addPool(1024)
		away := r.addSecondDisk()
		v.run("volume move VOL --pool fast --wait")
		v.run("volume resize VOL --size 30M")
		v.want = append(v.want, make([]byte, 30*mib-len(v.want))...)
		for at := 12 * mib; at < 30*mib; at += 2 * mib {
			v.write(at, mib)
		}
		away.Stop()

		says(t, r.loseMetadata("before"), "cannot be compared with the disks")
		time.Sleep(40 * time.Second)
		if state := r.shown("golden").GetState(); state != metav1.VolumeState_VOLUME_STATE_RECONCILING {
			t.Fatalf("the volume is %v without a part of its data", state)
		}
		restart(away)
		if size := r.awaitBack("golden").GetSize(); size != 30*mib {
			t.Fatalf("the volume has %d bytes", size)
		}
		v.whole("restored")
		v.exported("first", first)
	})
}

// TestRestoreFindsNewerVolumes restores metadata from before some volumes. They return with their identity and their LUNs,
// whenever their disks do.
func TestRestoreFindsNewerVolumes(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, closed, "metaserver.trash-keep=1h")
		away := r.addPool(1024)
		r.run("volume create renamed --size 1MiB")
		r.run("metadata backup $DIR/before")
		r.run("volume rename renamed other")
		for _, name := range []string{"renamed", "trashed", "purged", "late --pool fast"} {
			r.run("volume create %s --size 4MiB --chunk-size 1MiB", name)
		}
		r.script.Must("write renamed one")
		r.script.Must("write late two 1MiB 2MiB")
		r.run("volume snapshot create late --name s")
		r.run("volume clone late@s child")
		r.run("target create group --host a=iqn.2026-11.com.example:a")
		r.run("target map group --lun 3 --volume child")
		r.run("volume delete trashed")
		r.run("volume delete purged --now")
		late, child := r.shown("late"), r.shown("child")
		secrets := r.run("target script group --system linux")
		away.Stop()

		r.loseMetadata("before")
		r.awaitBack("other")
		r.awaitBack("renamed")
		r.script.Must("verify renamed one")
		r.run("volume create meanwhile --size 1MiB")
		r.restartMetaservers()
		restart(away)
		for _, was := range []*metav1.Volume{late, child} {
			now := r.awaitBack(was.GetName())
			if now.GetSerial() != was.GetSerial() || strings.Join(now.GetMappedTo(), " ") != strings.Join(was.GetMappedTo(), " ") {
				t.Errorf("the volume is %v, and was %v", now, was)
			}
		}
		r.script.Must("verify late two 1MiB 2MiB")
		if got := r.run("target script group --system linux"); got != secrets {
			t.Errorf("the group's script is\n%s\nand was\n%s", got, secrets)
		}
		r.run("target unmap --yes group --lun 3")
		r.script.Must("verify child two 1MiB 2MiB")
		r.run("volume undelete trashed")
		r.refused("volume show purged", "no volume")
		says(t, r.run("cluster status"), "recovered from the disks")
		r.healthy()
	})
}

// TestRestoreAcceptedTooEarly: an administrator accepts a volume whose copysets are all down. When they return, it gets its
// later size after all, and no resize can take their place before that.
func TestRestoreAcceptedTooEarly(t *testing.T) {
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
		r.run("volume accept db")
		if r.try("volume resize db --size 6MiB").Err == nil {
			t.Fatal("the volume got other copysets for its data")
		}
		restart(away)
		r.await("the later size", func() bool { return r.shown("db").GetSize() == 8*mib })
		r.awaitBack("db")
		r.script.Must("verify db one 0 8MiB")
	})
}

// TestRestoreAfterUnknowingSalvage salvages five of six disks while the metadata lacks their volumes. A volume is found only
// when its copysets are open again. Its lost blocks must fail all the same.
func TestRestoreAfterUnknowingSalvage(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, noDisks, quickDown)
		r.addDisks("a", "b", "c", "a", "b", "c")
		r.healthy()
		time.Sleep(10 * time.Second) // until the metadata says that the copysets were founded
		r.run("metadata backup $DIR/before")
		for _, name := range []string{"one", "two", "three", "four"} { // a volume is gone if no copyset with its description survives
			r.run("volume create %s --size 2MiB --chunk-size 64KiB", name)
			r.script.Must("write %s %[1]s 0 2MiB", name)
			r.script.Must("logout %s", name)
		}
		survivor := r.id(r.Chunkservers[5])
		var lost []string
		for id := range uint64(6) {
			if id+1 != survivor {
				lost = append(lost, fmt.Sprint(id+1))
			}
		}
		for _, s := range r.Chunkservers[:5] {
			s.Kill()
		}

		r.loseMetadata("before")
		r.salvage(strings.Join(lost, ","))
		r.AwaitAlarm("volume-lost-blocks", waitMax)
		time.Sleep(10 * time.Second)
		all, err := r.Admin.ListVolumes(t.Context(), &metav1.ListVolumesRequest{})
		must(t, err)
		for _, v := range all.GetVolumes() {
			r.run("volume accept %s", v.GetName())
			says(t, r.run("cluster status --alarms"), "of volume "+v.GetName()+" was lost in a salvage")
		}
	})
}

// TestRestoreWithoutDescriptions: without descriptions, a moved volume waits and a newer one raises an alarm, until a later backup
// supplies their layouts. The copysets then get those too.
func TestRestoreWithoutDescriptions(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.DropDescriptions.Store(true)
		v := r.attach("golden", r.golden())
		r.run("metadata backup $DIR/before")
		v.run("volume move VOL --wait")
		r.run("metadata backup $DIR/moved")
		r.run("volume create newer --size 4MiB")
		r.script.Must("write newer one")
		r.run("metadata backup $DIR/after")

		says(t, r.loseUndescribed("before"), "it has moved", "ashlar recover --metadata-file")
		r.refused("volume purge 2", "may hold the data of a volume that has moved")
		r.refused("recover --yes --metadata-file $DIR/before", "still has its metadata")
		r.run("recover --metadata-file $DIR/moved --yes")
		r.awaitBack("golden")
		v.whole("with a later backup")
		says(t, r.AwaitAlarm("volume-unrecorded", waitMax).GetRemedy(), "ashlar recover --metadata-file FILE")
		r.run("recover --metadata-file $DIR/after --yes")
		r.awaitBack("newer")
		r.run("volume accept newer")
		r.script.Must("verify newer one")

		r.healthy()
		time.Sleep(2 * time.Second)
		r.loseMetadata("before")
		r.awaitBack("golden")
		r.awaitBack("newer")
		v.whole("with its description")
		r.script.Must("verify newer one")
		r.healthy()
	})
}

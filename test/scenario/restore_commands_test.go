package scenario

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// withLateDisk runs a scenario with the pool "fast", whose only disk is to return after a metadata restore.
func withLateDisk(t *testing.T, f func(t *testing.T, r *rack, late *testcluster.Chunkserver)) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0", "metaserver.trash-keep=1h")
		f(t, r, r.addPool(1024))
	})
}

// loseMetadataWithout stops a disk once it has the descriptions, and restores the backup "before".
func (r *rack) loseMetadataWithout(disk *testcluster.Chunkserver) {
	time.Sleep(time.Second)
	disk.Stop()
	r.loseMetadata("before")
}

// returnWith starts a disk, and waits until the gateways have what its copysets know about a volume.
func (r *rack) returnWith(disk *testcluster.Chunkserver, volume string) {
	restart(disk)
	r.awaitBack(volume)
	time.Sleep(5 * time.Second)
}

func (r *rack) wantRefused(target, host string) {
	r.t.Helper()
	if r.admits(target, host, "") {
		r.t.Errorf("host %s logs in:\n%s", host, r.run("target show %s", target))
	}
}

// TestRestoreAndBindings: while the copysets may know of another binding, no call reports its end. A repeated bind stays.
func TestRestoreAndBindings(t *testing.T) {
	withLateDisk(t, func(t *testing.T, r *rack, late *testcluster.Chunkserver) {
		first, second := hostName+".a", hostName+".b"
		r.run("volume create db --size 4MiB --pool fast")
		r.run("volume bind db --no-chap --to %s", first)
		r.run("metadata backup $DIR/before")
		r.run("volume unbind --yes db --from %s", first)
		r.run("volume bind db --no-chap --to %s", second)
		r.loseMetadataWithout(late)

		_, err := r.Admin.UnbindVolume(t.Context(), &metav1.UnbindVolumeRequest{Volume: "db", Host: second, AllowPending: true, Confirmed: new(true)})
		if err == nil {
			t.Error("a binding that the metadata lacks counts as removed")
		}
		r.run("volume bind db --no-chap --to %s", first)
		r.returnWith(late, "db")
		if bindings := r.shown("db").GetBindings(); len(bindings) != 1 || bindings[0].GetInitiator() != first {
			t.Errorf("the bindings are %v", bindings)
		}
	})
}

// TestRestoreAndOutdatedName: a volume that is bound under a name which it has lost waits for an acceptance.
func TestRestoreAndOutdatedName(t *testing.T) {
	withLateDisk(t, func(_ *testing.T, r *rack, late *testcluster.Chunkserver) {
		r.run("volume create db --size 4MiB --pool fast")
		r.run("metadata backup $DIR/before")
		r.run("volume rename db old")
		r.loseMetadataWithout(late)

		r.run("volume bind db --no-chap --to %s", hostName)
		r.returnWith(late, "old")
		r.wantState("old", metav1.VolumeState_VOLUME_STATE_DOUBTED)
	})
}

// TestRestoreRespectsLaterTargets: a volume returns neither to a target that was deleted after the restore, nor to one that
// was created then. Both have lost the described hosts.
func TestRestoreRespectsLaterTargets(t *testing.T) {
	withLateDisk(t, func(t *testing.T, r *rack, late *testcluster.Chunkserver) {
		deleted, created := targetPrefix+"deleted", targetPrefix+"created"
		r.run("target create %s", deleted)
		r.run("metadata backup $DIR/before")
		r.run("target create %s", created)
		r.run("volume create db --size 4MiB --pool fast")
		for _, target := range []string{deleted, created} {
			r.run("target allow %s --no-chap --initiator %s", target, hostName)
			r.run("target map %s db --lun 1", target)
		}
		r.loseMetadataWithout(late)

		r.run("target delete %s", deleted)
		r.run("target create %s", created)
		r.run("target allow %s --no-chap --initiator %s.new", created, hostName)
		r.returnWith(late, "db")
		if luns := r.shown("db").GetMappedTo(); len(luns) > 0 {
			t.Errorf("the volume has the LUNs %v", luns)
		}
		r.wantRefused(created, hostName)
	})
}

// TestRestoreKeepsNewestList: an older access list does not win when the volume that has shown the newer one is unmapped.
func TestRestoreKeepsNewestList(t *testing.T) {
	withLateDisk(t, func(_ *testing.T, r *rack, late *testcluster.Chunkserver) {
		target := targetPrefix + "current"
		r.volume("current", "4MiB")
		r.run("volume create stale --size 4MiB --pool fast")
		r.run("target map %s stale --lun 1", target)
		r.run("metadata backup $DIR/before")
		r.run("target allow %s --no-chap --initiator %s.denied", target, hostName)
		time.Sleep(time.Second)
		late.Stop()
		r.run("target deny --yes %s --initiator %s.denied", target, hostName)
		time.Sleep(time.Second)
		r.loseMetadata("before")

		r.awaitBack("current")
		r.run("target unmap --yes %s current", target)
		r.returnWith(late, "stale")
		r.wantRefused(target, hostName+".denied")
	})
}

// TestRestoreAndLaterRevocations: a denial takes no LUN from the other hosts, and an unmap is not undone.
func TestRestoreAndLaterRevocations(t *testing.T) {
	withLateDisk(t, func(t *testing.T, r *rack, late *testcluster.Chunkserver) {
		r.changeAfterBackup()
		r.loseMetadataWithout(late)
		target := targetPrefix + "db"
		r.run("target deny --yes %s --initiator %s.denied", target, hostName)
		r.run("target unmap --yes %s moved", target)
		r.returnWith(late, "archive")
		r.awaitBack("db")
		r.healthy()
		r.awaitDisk(target).holds(0, 2)
		if luns := r.shown("moved").GetMappedTo(); len(luns) > 0 {
			t.Errorf("the unmapped volume has the LUNs %v", luns)
		}
	})
}

// TestRestoreKeepsEvidenceOfRevocation: the new access generation does not hide a deletion that only a late disk knows of.
func TestRestoreKeepsEvidenceOfRevocation(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0", "metaserver.trash-keep=1h")
		r.DropDescriptions.Store(true)
		late := r.addPool(1024)
		target := targetPrefix + "db"
		r.run("volume create db --size 4MiB --pool fast")
		r.export("db")
		r.run("target allow %s --no-chap --initiator %s.other", target, hostName)
		r.run("metadata backup $DIR/before")
		r.unexport("db")
		r.run("volume delete db")
		r.DropDescriptions.Store(false)
		r.loseMetadataWithout(late)

		r.run("target deny --yes %s --initiator %s.other", target, hostName)
		r.returnWith(late, "db")
		r.wantState("db", metav1.VolumeState_VOLUME_STATE_DOUBTED)
	})
}

// TestRestoreAfterAcceptance: a volume gets its later state although it was accepted, and the metadata then restored again.
func TestRestoreAfterAcceptance(t *testing.T) {
	withLateDisk(t, func(_ *testing.T, r *rack, late *testcluster.Chunkserver) {
		target := targetPrefix + "db"
		r.run("volume create db --size 4MiB --pool fast")
		r.export("db")
		r.run("metadata backup $DIR/before")
		r.run("target deny --yes %s --initiator %s", target, hostName)
		r.loseMetadataWithout(late)

		r.script.Must("wait ashlar volume accept db")
		r.run("metadata backup $DIR/second")
		r.loseMetadata("second")
		r.returnWith(late, "db")
		r.wantRefused(target, hostName)
	})
}

// TestRestoreKeepsIdentity: a volume that has taken the identity and the LUN of a purged one keeps them.
func TestRestoreKeepsIdentity(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newRecoverySite(newRack(t, "small open"))
		s.volume("db", "8MiB")
		s.run("backup create db --wait")
		s.run("metadata backup $DIR/before")
		serial := s.shown("db").GetSerial()
		s.unexport("db")
		s.run("volume delete db --now --with-snapshots")
		time.Sleep(5 * time.Second)
		s.run("backup restore db@latest --keep-identity --wait")
		s.run("target map %s db --lun 0 --force", targetPrefix+"db")
		time.Sleep(time.Second)

		s.loseMetadata("before")
		time.Sleep(20 * time.Second)
		s.wantState("db", metav1.VolumeState_VOLUME_STATE_ACTIVE)
		if v := s.shown("db"); v.GetSerial() != serial || len(v.GetMappedTo()) != 1 {
			t.Errorf("the volume is %v", v)
		}
	})
}

// TestRestoreIntoSameDisk: the manual's steps for a bound volume give it its target back, and meet no refusal.
func TestRestoreIntoSameDisk(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newRecoverySite(newRack(t, "small open"))
		s.run("volume create db --size 8MiB")
		s.run("volume bind db --to %s", hostName)
		before := s.shown("db").GetMappedTo()
		s.run("backup create db --wait")
		s.run("volume unbind db")
		s.run("volume delete db --now --with-snapshots")
		s.run("backup restore db@latest --keep-identity --wait")
		s.run("volume bind db --to %s", hostName)
		if after := s.shown("db").GetMappedTo(); len(after) != 1 || after[0] != before[0] {
			t.Errorf("the volume has the LUNs %v, want %v", after, before)
		}
	})
}

// TestRestoreAndUnbindOfSharedTarget: the last unbind also ends the access to another volume in the bound volume's target.
func TestRestoreAndUnbindOfSharedTarget(t *testing.T) {
	withLateDisk(t, func(t *testing.T, r *rack, late *testcluster.Chunkserver) {
		r.run("volume create db --size 4MiB")
		r.run("volume bind db --no-chap --to %s", hostName)
		target := strings.Split(r.shown("db").GetMappedTo()[0], "/")[0]
		r.run("volume create extra --size 4MiB --pool fast")
		r.run("target map %s extra --lun 1", target)
		r.run("metadata backup $DIR/before")
		r.loseMetadataWithout(late)

		r.awaitBack("db")
		r.run("volume unbind --yes db --from %s", hostName)
		r.returnWith(late, "extra")
		if luns := r.shown("extra").GetMappedTo(); len(luns) > 0 {
			t.Errorf("the volume has the LUNs %v", luns)
		}
	})
}

// TestRestoreKeepsUnmapOfReusedLUN: an unmap is not undone after another volume has had its LUN.
func TestRestoreKeepsUnmapOfReusedLUN(t *testing.T) {
	withLateDisk(t, func(t *testing.T, r *rack, late *testcluster.Chunkserver) {
		target := targetPrefix + "t"
		r.run("target create %s", target)
		r.run("target allow %s --no-chap --initiator %s", target, hostName)
		r.run("volume create v --size 4MiB --pool fast")
		r.run("target map %s v --lun 1", target)
		r.run("metadata backup $DIR/before")
		r.loseMetadataWithout(late)
		r.run("target unmap --yes %s v", target)
		r.run("volume create w --size 4MiB")
		r.run("target map %s w --lun 1 --force", target)
		r.run("target unmap --yes %s w", target)
		r.returnWith(late, "v")
		if luns := r.shown("v").GetMappedTo(); len(luns) > 0 {
			t.Errorf("the volume has the LUNs %v", luns)
		}
	})
}

// TestRestoreKeepsUnmapFromEndedTarget: an unmap is not undone after the LUN was reused and the target has ended.
func TestRestoreKeepsUnmapFromEndedTarget(t *testing.T) {
	withLateDisk(t, func(t *testing.T, r *rack, late *testcluster.Chunkserver) {
		r.run("volume create db --size 4MiB")
		r.run("volume bind db --no-chap --to %s", hostName)
		target := strings.Split(r.shown("db").GetMappedTo()[0], "/")[0]
		r.run("volume create extra --size 4MiB --pool fast")
		r.run("target map %s extra --lun 1", target)
		r.run("metadata backup $DIR/before")
		r.loseMetadataWithout(late)

		r.awaitBack("db")
		r.run("target unmap --yes %s extra", target)
		r.run("volume create w --size 4MiB")
		r.run("target map %s w --lun 1 --force", target)
		r.run("volume unbind --yes db --from %s", hostName)
		r.returnWith(late, "extra")
		if luns := r.shown("extra").GetMappedTo(); len(luns) > 0 {
			t.Errorf("the volume has the LUNs %v", luns)
		}
	})
}

// TestRestoreMapsBesideReusedLUN: the unmaps of other volumes do not cost a late volume its LUN.
func TestRestoreMapsBesideReusedLUN(t *testing.T) {
	withLateDisk(t, func(t *testing.T, r *rack, late *testcluster.Chunkserver) {
		target := targetPrefix + "t"
		r.run("target create %s", target)
		r.run("target allow %s --no-chap --initiator %s", target, hostName)
		r.run("volume create v --size 4MiB --pool fast")
		r.run("target map %s v --lun 1", target)
		r.run("metadata backup $DIR/before")
		r.run("target unmap --yes %s v", target)
		r.run("target map %s v --lun 2", target)
		r.loseMetadataWithout(late)
		for _, name := range []string{"w1", "w2"} {
			r.run("volume create %s --size 4MiB", name)
			r.run("target map %s %s --lun 3 --force", target, name)
			r.run("target unmap --yes %s %s", target, name)
		}
		r.returnWith(late, "v")
		if luns := r.shown("v").GetMappedTo(); len(luns) != 1 || !strings.HasSuffix(luns[0], "/2") {
			t.Errorf("the volume has the LUNs %v, want LUN 2", luns)
		}
	})
}

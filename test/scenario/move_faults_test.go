package scenario

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// restoreMetadata replaces the metadata with a backup in $DIR, and waits until a volume has been reconciled.
func (r *rack) restoreMetadata(file, volume string) {
	r.t.Helper()
	r.Etcd.Wipe()
	r.Etcd.SetWriteDelay(0)
	r.Etcd.Start()
	r.await("the metaservers notice", func() bool { return strings.Contains(r.try("cluster status --timeout 3s").Output, "ashlar recover") })
	r.run("recover --yes --metadata-file $DIR/%s --older", file)
	r.await("the reconciliation", func() bool { return !r.shown(volume).GetReconciling() })
}

// awaitMove waits until the move of the volume has ended, and checks how.
func (v *snapped) awaitMove(want metav1.MoveState) {
	v.t.Helper()
	var m *metav1.VolumeMove
	v.rack.await("the end of the move", func() bool {
		m = v.rack.shown(v.volume).GetMove()
		return m.GetState() != metav1.MoveState_MOVE_STATE_RUNNING
	})
	if m.GetState() != want {
		v.t.Fatalf("the move has ended as %v, want %v", m, want)
	}
}

// moveUntilSealed starts a move on a slow etcd, and returns while the switch is being stored. Only then do reads wait.
func (v *snapped) moveUntilSealed(pool string) {
	v.t.Helper()
	v.whole("before the move")
	v.rack.Etcd.SetWriteDelay(400 * time.Millisecond)
	v.run("volume move VOL --pool " + pool)
	awaitSeal(v.t, v.session())
}

// awaitSeal returns when a read has to wait.
func awaitSeal(t *testing.T, s *initiator.Session) {
	t.Helper()
	for range 1000 {
		done := make(chan error, 1)
		go func() { done <- s.Read(t.Context(), 0, 512, make([]byte, 512)) }()
		select {
		case err := <-done:
			must(t, err)
			time.Sleep(50 * time.Millisecond)
		case <-time.After(100 * time.Millisecond):
			return
		}
	}
	t.Fatal("the volume was never sealed")
}

// startSlowMove starts a move to the pool "fast", and returns when a part is copied. finish lets it go on at full speed.
func (v *snapped) startSlowMove() (finish func()) {
	v.t.Helper()
	fast := v.rack.Chunkservers[len(v.rack.Chunkservers)-1]
	fast.Disk.SetSyncDelay(time.Second)
	v.run("volume move VOL --pool fast")
	v.rack.await("a part of the copy", func() bool { return reported(v.rack.status(), fast).GetSpace().GetContent() > 0 })
	return func() { fast.Disk.SetSyncDelay(0) }
}

// TestMoveMeetsOtherChanges deletes the snapshots that a move is copying, and enlarges, rolls back and clones the volume.
func TestMoveMeetsOtherChanges(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.addPool(1024)
		v := r.attach("golden", r.golden())
		v.take("first")
		v.write(4*mib, mib)
		small := v.take("small")
		finish := v.startSlowMove()

		v.run("volume snapshot delete VOL@first")
		v.refused("volume flatten VOL", "is being moved")
		v.run("volume resize VOL --size 30M")
		v.want = append(v.want, make([]byte, 30*mib-len(v.want))...)
		v.write(25*mib, mib)
		v.unmap(0, mib)
		large := v.take("large")
		v.run("volume clone VOL@large child")
		v.run("volume rollback VOL --to small --attached")
		v.want = slices.Clone(small)
		finish()
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)

		v.whole("moved")
		v.exported("small", small)
		v.exported("large", large)
		r.attach("child", large).whole("a clone of the old copy")
		v.run("volume resize VOL --size 30M")
		v.want = append(v.want, make([]byte, 30*mib-len(v.want))...)
		v.whole("enlarged again")
		v.run("volume rollback VOL --to large --attached")
		v.want = large
		v.whole("rolled back in the new copy")
		time.Sleep(20 * time.Second)
		if status := r.run("cluster status"); strings.Contains(status, "not in the metadata") {
			t.Errorf("the move has left versions behind: %s", status)
		}
		r.healthy()
	})
}

// TestMoveFailoverWhileSealed: the next metaserver lets the host continue, and finishes the move.
func TestMoveFailoverWhileSealed(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "metaservers=2")
		v := r.attach("golden", r.golden())
		first := v.take("first")
		v.moveUntilSealed("default")
		r.Active().Kill()
		r.Etcd.SetWriteDelay(0)
		began := time.Now()
		v.write(0, 2*mib)
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("the write took %v", took)
		}
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
		v.whole("moved")
		v.exported("first", first)
	})
}

// TestMoveCanceledWhileSealed: the switch is stored first, so a cancellation that has seen a running move deletes nothing.
func TestMoveCanceledWhileSealed(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		v := r.attach("golden", r.golden())
		v.moveUntilSealed("default")
		v.refused("volume move VOL --cancel", "is not being moved")
		r.Etcd.SetWriteDelay(0)
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
		r.awaitPoolData("default", 3*(4*mib+4096))
		v.whole("moved")
	})
}

// TestMoveWithStaleGateway: a gateway that is cut off during the switch serves nothing until it has the new placement.
func TestMoveWithStaleGateway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		v := r.attach("golden", r.golden())
		v.write(0, mib)
		s := v.session()
		v.moveUntilSealed("default")
		r.Gateways[0].Cut(r.Active().Daemon)
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
		copy(v.want, bytes.Repeat([]byte{7}, 4096))
		done := make(chan error, 2)
		go func() { done <- s.Write(t.Context(), 0, 512, v.want[:4096]) }()
		go func() { done <- s.Read(t.Context(), 2048, 512, make([]byte, 4096)) }()
		select {
		case err := <-done:
			t.Fatalf("a command has ended at the stale gateway: %v", err)
		case <-time.After(5 * time.Second):
		}
		r.Heal()
		must(t, <-done)
		must(t, <-done)
		v.whole("moved")
	})
}

// TestMoveWaitsForExport: the old copy stays while an export reads it.
func TestMoveWaitsForExport(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		v := r.attach("golden", r.golden())
		v.take("s")
		snapshot, err := r.Admin.ShowSnapshot(t.Context(), &metav1.ShowSnapshotRequest{Volume: "golden", Name: "s"})
		must(t, err)
		hold := func(ctx context.Context, release bool) {
			_, err := r.Admin.ReadSnapshot(ctx, &metav1.ReadSnapshotRequest{VolumeId: snapshot.GetVolumeId(), Cut: snapshot.GetCut(), Hold: "test", Release: release})
			must(t, err)
		}
		hold(t.Context(), false)
		v.run("volume move VOL")
		r.await("the move waits", func() bool { return strings.Contains(r.shown("golden").GetMove().GetError(), "an export is reading") })
		v.write(0, mib)
		r.healthy()
		hold(t.Context(), true)
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
		v.whole("moved")
	})
}

// TestMoveAndRestoredMetadata restores backups from before and during moves.
func TestMoveAndRestoredMetadata(t *testing.T) {
	setup := func(t *testing.T) (*rack, *snapped, []byte) {
		r := newRack(t, threeDisks)
		r.addPool(1024)
		v := r.attach("golden", r.golden())
		first := v.take("first")
		r.run("metadata backup $DIR/before")
		return r, v, first
	}
	expect := func(v *snapped, pool string, first []byte) {
		v.t.Helper()
		if got := v.rack.shown(v.volume).GetPool(); got != pool {
			v.t.Errorf("the volume is in pool %s, want %s", got, pool)
		}
		v.whole("restored")
		v.exported("first", first)
		v.write(6*mib, 2*mib)
		v.whole("written")
	}
	t.Run("after two moves", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r, v, first := setup(t)
			v.run("volume move VOL --wait")
			v.write(0, mib)
			second := v.take("second")
			v.run("volume move VOL --pool fast --wait")
			r.run("metadata backup $DIR/after")
			v.write(4*mib, mib)
			r.restoreMetadata("before", "golden")
			expect(v, "fast", first)
			if m := r.shown("golden").GetMove(); m.GetPool() != "fast" || m.GetState() != metav1.MoveState_MOVE_STATE_DONE {
				t.Errorf("the last move is %v", m)
			}
			says(t, v.run("volume snapshot list VOL"), "recovered-")
			r.awaitPoolData("default", 0)
			r.restoreMetadata("after", "golden")
			expect(v, "fast", first)
			v.exported("second", second)
			v.run("volume move VOL --pool default --wait")
			expect(v, "default", first)
		})
	})
	t.Run("the old pool is gone", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r, v, first := setup(t)
			v.run("volume move VOL --pool fast --wait")
			r.run("metadata backup $DIR/fast")
			v.run("volume move VOL --pool default --wait")
			v.write(0, mib)
			r.awaitPoolData("fast", 0)
			r.Chunkservers[3].Stop()
			r.restoreMetadata("fast", "golden")
			expect(v, "default", first)
		})
	})
	t.Run("while copying", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r, v, first := setup(t)
			finish := v.startSlowMove()
			r.run("metadata backup $DIR/during")
			r.restoreMetadata("during", "golden")
			finish()
			v.awaitMove(metav1.MoveState_MOVE_STATE_FAILED)
			r.awaitPoolData("fast", 0)
			expect(v, "default", first)
		})
	})
	t.Run("while sealed", func(t *testing.T) {
		scenario(t, func(t *testing.T) {
			r, v, first := setup(t)
			v.moveUntilSealed("fast")
			r.restoreMetadata("before", "golden")
			expect(v, "fast", first)
			r.awaitPoolData("default", 0)
			if list := v.run("volume snapshot list VOL"); strings.Contains(list, "recovered-") {
				t.Errorf("a version of the move has become a snapshot: %s", list)
			}
		})
	})
}

// TestMoveAndSalvage loses the only disk of the destination. The move fails, and the host notices nothing.
func TestMoveAndSalvage(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, quickDown)
		fast := r.addPool(1024)
		v := r.attach("golden", r.golden())
		v.startSlowMove()
		fast.Kill()
		says(t, r.AwaitAlarm("work-stuck", waitMax).GetText(), "The move of volume golden is stuck")
		v.write(0, mib)
		r.addDisk("fast", func(s *testcluster.Chunkserver) { s.Config.Pool = "fast" })
		r.salvage("4")
		v.awaitMove(metav1.MoveState_MOVE_STATE_FAILED)
		v.whole("after the salvage")
		r.script.Must("wait ashlar volume move golden --pool fast --wait")
		v.whole("moved")
	})
}

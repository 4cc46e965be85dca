package scenario

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// oneSmallDisk is a cluster whose default pool is one disk with space for about 36 MiB.
const oneSmallDisk = threeDisks + " chunkservers=1 metaserver.replicas=1 chunkserver.capacity-bytes=50331648 chunkserver.reserve-bytes=8388608"

// overwrite writes the first MiBs of a volume, as fill does. All of them must fit.
func overwrite(t *testing.T, c *load.Client, size, first uint32) {
	t.Helper()
	if !fill(t, c, 0, size, first) {
		t.Fatal("a write has failed for lack of space")
	}
}

// startMoveTo starts a move to the pool "fast" on a disk that it makes slow, and returns when a part is copied.
func (r *rack) startMoveTo(fast *testcluster.Chunkserver, volume string) {
	r.t.Helper()
	before := reported(r.status(), fast).GetSpace().GetContent()
	fast.Disk.SetSyncDelay(time.Second)
	r.run("volume move %s --pool fast", volume)
	r.await("a part of the copy", func() bool { return reported(r.status(), fast).GetSpace().GetContent() > before })
}

// moveSays waits until "volume show" has a text about the volume's move, and checks that the status has it too.
func (r *rack) moveSays(volume string, state metav1.MoveState, text string) {
	r.t.Helper()
	var m *metav1.VolumeMove
	r.await("the move says: "+text, func() bool {
		m = r.shown(volume).GetMove()
		return strings.Contains(m.GetError(), text) || m.GetState() != metav1.MoveState_MOVE_STATE_RUNNING
	})
	if m.GetState() != state {
		r.t.Fatalf("the move is %v, want %v: %s", m, state, text)
	}
	for _, command := range []string{"volume show " + volume, "cluster status --verbose"} {
		says(r.t, strings.Join(strings.Fields(r.try(command).Output), " "), text)
	}
}

// writesPromptly checks that a write does not wait.
func (v *snapped) writesPromptly() {
	v.t.Helper()
	began := time.Now()
	v.write(0, mib)
	if took := time.Since(began); took > 2*time.Second {
		v.t.Errorf("the write took %v", took)
	}
}

// TestMoveFromFullPool: a volume can leave a full pool, but only while no host uses it.
func TestMoveFromFullPool(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, oneSmallDisk)
		fast := r.addPool(1024)
		db := r.volume("db", "64MiB")
		if fill(t, db, 0, 64, 0) {
			t.Fatal("the pool is not full")
		}
		r.refused("volume move db --pool fast --dry-run", "hosts are logged in")
		r.refused("volume move db --pool fast", "hosts are logged in", "Keep the hosts logged out")

		db.Close()
		r.startMoveTo(fast, "db")
		overwrite(t, db, 4, 1000)
		r.moveSays("db", metav1.MoveState_MOVE_STATE_FAILED, "hosts are logged in")
		fast.Disk.SetSyncDelay(0)

		db.Close()
		r.run("volume move db --pool fast --wait")
		filled(t, db, 0, 4, 1000)
		filled(t, db, 4, 20, 4*piecesPerMiB)
		r.awaitPoolData("default", 0)
	})
}

// TestMoveFillsSource: the blocks that a move keeps are listed as such, and are freed before a host needs their space.
func TestMoveFillsSource(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, oneSmallDisk)
		fast := r.addPool(1024)
		db := r.volume("db", "64MiB")
		other := r.volume("other", "64MiB")
		overwrite(t, db, 24, 0)
		r.awaitPoolData("default", 24*mib)
		r.startMoveTo(fast, "db")
		fast.Isolate()

		overwrite(t, db, 2, 1000)
		var items []spaceItem
		r.await("the space of the move", func() bool {
			var pools []poolSpace
			r.decode("cluster space -o json --pool default", &pools)
			_, items = pools[0].row("moving")
			return len(items) == 1 && items[0].Frees == 2*mib
		})
		if !slices.Equal(items[0].Commands, []string{"ashlar volume move db --cancel"}) {
			t.Errorf("the space of the move is %+v", items[0])
		}

		overwrite(t, db, 24, 2000)
		overwrite(t, other, 8, 0)
		r.moveSays("db", metav1.MoveState_MOVE_STATE_FAILED, "chunkserver 1 is more than 95 % full")
		filled(t, db, 0, 24, 2000)
	})
}

// TestMoveFillsDestination: a move leaves the last part of a disk to the volumes that are there.
func TestMoveFillsDestination(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "chunkservers=1 metaserver.replicas=1")
		fast := r.addPool(96)
		tooMuch := reported(r.status(), fast).GetCapacity()*95/100/mib + 1 // MiB
		r.run("volume create other --size 128MiB --pool fast")
		other := r.export("other")
		db := r.volume("db", "128MiB")
		overwrite(t, db, uint32(tooMuch), 0)
		r.awaitPoolData("default", int64(tooMuch)*mib)
		r.refused("volume move db --pool fast", "does not fit", "at most 95 %")

		// An export keeps the move from switching.
		v := r.attach("golden", r.golden())
		for at := 3; at < 9; at++ {
			v.write(at*mib, mib)
		}
		v.take("s")
		s, err := r.Admin.ShowSnapshot(t.Context(), &metav1.ShowSnapshotRequest{Volume: "golden", Name: "s"})
		must(t, err)
		_, err = r.Admin.ReadSnapshot(t.Context(), &metav1.ReadSnapshotRequest{VolumeId: s.GetVolumeId(), Cut: s.GetCut(), Hold: "test"})
		must(t, err)
		v.run("volume move VOL --pool fast")
		r.moveSays("golden", metav1.MoveState_MOVE_STATE_RUNNING, "an export is reading")

		overwrite(t, other, uint32(tooMuch), 0)
		r.moveSays("golden", metav1.MoveState_MOVE_STATE_FAILED, `chunkserver 2 in pool "fast" is more than 95 % full`)
		r.awaitPoolData("fast", int64(tooMuch)*mib)
		v.refused("volume move VOL --pool fast", "more than 95 % full")
		v.whole("after the move has failed")
	})
}

// TestMoveToUnreachableDisk: the move waits for a gateway that cannot reach the new copy, also in the next term. Meanwhile
// the gateway is a path like any other.
func TestMoveToUnreachableDisk(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "metaservers=2 gateways=2")
		fast := r.addPool(1024)
		v := r.attach("golden", r.golden())
		v.write(0, mib)
		r.Gateways[0].Cut(fast.Daemon)
		const why = "gateway gateway-1 cannot reach chunkserver 4"

		v.refused("volume move VOL --pool fast --wait --timeout 15s", why)
		r.moveSays("golden", metav1.MoveState_MOVE_STATE_RUNNING, why)
		v.writesPromptly()
		if status := r.run("cluster status"); !strings.Contains(status, "is healthy") {
			t.Errorf("a disk that no host uses has raised an alarm: %s", status)
		}

		r.Active().Kill()
		says(t, r.AwaitAlarm("work-stuck", waitMax).GetText(), why)
		v.writesPromptly()

		r.Heal()
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
		v.writesPromptly()
		v.whole("moved")
	})
}

// TestMoveWithSilentGateway: a gateway without heartbeats may still serve the hosts that it had, so the move waits until it
// returns or is removed.
func TestMoveWithSilentGateway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "gateways=2")
		v := r.attach("golden", r.golden())
		v.write(0, mib)
		r.await("the login", func() bool { return strings.Contains(r.run("session list"), hostName) })
		const why = "gateway gateway-1 is down or cannot reach the metaserver"

		r.Gateways[0].Cut(r.Active().Daemon)
		v.run("volume move VOL")
		r.moveSays("golden", metav1.MoveState_MOVE_STATE_RUNNING, why)
		v.writesPromptly()
		r.restartMetaservers()
		r.moveSays("golden", metav1.MoveState_MOVE_STATE_RUNNING, why)
		v.writesPromptly()
		r.Heal()
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)

		r.path("golden", hostName, 1)
		time.Sleep(2 * time.Second) // for the session report
		r.Gateways[1].Kill()
		v.run("volume move VOL")
		r.moveSays("golden", metav1.MoveState_MOVE_STATE_RUNNING, "ashlar gateway remove gateway-2")
		r.run("gateway remove gateway-2")
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
		v.whole("moved")
	})
}

// TestMoveAfterUnreportedLogin: a host returns to its gateway while that is cut off, as after a reboot. No session is known, but
// the move waits, because the host would have to after the switch.
func TestMoveAfterUnreportedLogin(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "gateways=2")
		v := r.attach("golden", r.golden())
		v.write(0, mib)
		v.client.Close()
		time.Sleep(2 * time.Second) // for the session report
		r.Gateways[0].Cut(r.Active().Daemon)
		time.Sleep(15 * time.Second)
		v.write(0, mib)

		v.run("volume move VOL")
		r.moveSays("golden", metav1.MoveState_MOVE_STATE_RUNNING, "gateway gateway-1 is down or cannot reach the metaserver")
		v.writesPromptly()
		r.Heal()
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
	})
}

// TestMoveWithUnusedGateway: a gateway that no host of the volume uses blocks no move, whether it has stopped, has crashed or
// is cut off. A host that logs in there later gets nothing from the old copy, also when that is deleted.
func TestMoveWithUnusedGateway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "gateways=2")
		v := r.attach("golden", r.golden())
		unused := r.Gateways[1]
		for _, end := range []func(){unused.Stop, unused.Kill} {
			end()
			v.run("volume move VOL --wait --timeout 1m")
			unused.Start()
			r.healthy()
		}

		earlier := r.path("golden", hostName, 1) // the gateway can then issue the host's epochs itself
		must(t, earlier.Write(t.Context(), 0, 512, v.want[:4096]))
		earlier.Close()
		v.write(0, mib)             // takes the path back
		time.Sleep(2 * time.Second) // for the session report
		unused.Cut(r.Active().Daemon)
		v.run("volume move VOL --wait --timeout 1m")
		v.write(0, 2*mib)
		late := r.path("golden", hostName, 1)
		copy(v.want, bytes.Repeat([]byte{7}, 4096))
		got := make([]byte, 4096)
		done := make(chan error, 2)
		go func() { done <- late.Write(t.Context(), 0, 512, v.want[:4096]) }()
		go func() { done <- late.Read(t.Context(), mib/512, 512, got) }()
		select {
		case err := <-done:
			t.Fatalf("a command has ended at the gateway with the old placement: %v", err)
		case <-time.After(time.Minute):
		}

		r.Heal()
		must(t, <-done)
		must(t, <-done)
		if !bytes.Equal(got, v.want[mib:][:len(got)]) {
			t.Error("the host has read the old copy")
		}
		v.whole("moved")
	})
}

// TestMoveOutrunWhileWaiting: a move that has waited for a gateway notices its return, even if the hosts write so fast that
// it does not try to switch.
func TestMoveOutrunWhileWaiting(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "chunkservers=1 metaserver.replicas=1")
		fast := r.addPool(1024)
		v := r.attach("golden", r.golden())
		v.write(0, mib)
		r.Gateways[0].Cut(fast.Daemon)
		v.run("volume move VOL --pool fast")
		r.AwaitAlarm("work-stuck", waitMax)

		writeFor := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(400 * time.Millisecond) {
				v.write(0, mib/2)
			}
		}
		fast.Disk.SetSyncDelay(500 * time.Millisecond)
		writeFor(10 * time.Second)
		r.Heal()
		healed := time.Now()
		for !r.shown("golden").GetMove().GetSlowed() {
			if time.Since(healed) > time.Minute {
				t.Fatalf("the move does not slow the host: %v", r.shown("golden").GetMove())
			}
			writeFor(time.Second)
		}

		fast.Disk.SetSyncDelay(0)
		v.awaitMove(metav1.MoveState_MOVE_STATE_DONE)
		v.whole("moved")
	})
}

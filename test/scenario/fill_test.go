package scenario

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// TestLiveRestore uses a volume while it is filled. What needs all of its blocks waits, and its source stays.
func TestLiveRestore(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newFillRack(t)
		r.run("backup restore db@latest --to new --live")
		r.set("new", "w..........w...w")
		r.script.Must("write new b %d 512", 10*fillChunk+512)
		r.script.Must("unmap new %d %d", 9*fillChunk, fillData)

		r.refused("volume snapshot create new@s", "is being filled", "ashlar volume fill new --wait")
		r.refused("backup create new", "is being filled")
		r.refused("backup delete db@latest --yes", `volume "new" is being filled, and needs backup`)
		r.refused("repository remove r --yes", `volume "new" is being filled, and needs repository r`)
		r.script.Must("sleep 12s")
		if f := r.shown("new").GetFill(); f.GetDone() == 0 || f.GetDone() >= f.GetTotal() || f.GetLeftMs() == 0 {
			t.Errorf("the progress is %v", f)
		}
		if alarms := r.status().GetAlarms(); strings.Contains(r.run("cluster status --alarms"), "fill") {
			t.Errorf("a slow fill raises %v", alarms)
		}

		r.ends("new", "waaaaaaaa0!w000w")
		r.script.Must("verify new a %d 512", 10*fillChunk)
		r.script.Must("verify new b %d 512", 10*fillChunk+512)
		r.script.Must("verify new a %d %d", 10*fillChunk+1024, fillData-1024)
		r.run("volume snapshot create new@s")
		r.compareAllReplicas()
	})
}

// TestLiveRestoreOfSparseVolume kills each kind of daemon during the fill of 1 TiB, beside a host that writes.
func TestLiveRestoreOfSparseVolume(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const piece, distance, pieces = 512 << 10, 128 << 30, 8
		r := &fillRack{newRack(t, "workers=2", quickDown, slowPass)}
		r.script.Must("wait ashlar volume create db --size 1TiB")
		for i := range pieces {
			r.script.Must("write db a %d %d", i*distance, piece)
		}
		r.run("repository add r $DIR/r --key-file $DIR/key")
		r.run("backup create db --wait")

		began := time.Now()
		r.run("backup restore db@latest --to new --live")
		r.script.Must("verify new a %d 4KiB", (pieces-1)*distance)
		t.Logf("the first read has ended after %v of virtual time", time.Since(began))
		if time.Since(began) > 5*time.Second {
			t.Error("that is too long")
		}
		for i, victim := range []string{"worker-1", "gateway-1", "active", "worker-2", "chunkserver-1"} {
			if r.shown("new").GetFill() == nil {
				t.Fatalf("the fill has ended before the kill of %s", victim)
			}
			r.script.Must("kill %s", victim)
			r.script.Must("write new w %d 512", (pieces-1-i)*distance+piece/2)
			r.script.Must("verify new zero %d 4KiB", i*distance+distance/2)
			for _, d := range r.Daemons() {
				d.Start()
				d.AwaitReady()
			}
		}

		r.run("volume fill new --wait")
		for i := range pieces {
			r.script.Must("verify new a %d %d", i*distance, piece/2)
			r.script.Must("verify new a %d %d", i*distance+piece/2+512, piece/2-512)
			r.script.Must("verify new %s %d 512", map[bool]string{true: "w", false: "a"}[i >= 3], i*distance+piece/2)
			r.script.Must("verify new zero %d 4KiB", i*distance+piece)
		}
		r.await("the holes take no space", func() bool { return r.shown("new").GetAllocated() == pieces*piece })
		r.healthy()
		r.compareAllReplicas()
	})
}

// TestFillWithoutSource: only the commands that need the source wait for it. Fetches need no metaserver.
func TestFillWithoutSource(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newFillRack(t)
		r.run("backup restore db@latest --to new --live")
		r.script.Must("verify new a 0 4KiB")
		back := r.hideRepository()

		r.script.Must("verify new a 0 4KiB")
		r.set("new", "...........w")
		if _, err := r.read("new", 10*fillChunk, 4096, 20*time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a read of an unfilled block has ended with %v", err)
		}
		says(t, r.AwaitAlarm("fill-stalled", time.Minute).GetText(), "Volume new", "db@", "repository r")
		if out := r.try("cluster status").Output; strings.Contains(out, "copyset") {
			t.Errorf("the status blames a copyset:\n%s", out)
		}
		h, err := r.script.Host("new")
		must(t, err)
		must(t, h.Do(func(ctx context.Context, s *initiator.Session) error { return s.Read(ctx, 0, 512, make([]byte, 512)) }))

		back()
		r.script.Must("wait no-alarm fill-stalled")
		r.script.Must("stop meta-1")
		r.script.Must("sleep 20s")
		r.script.Must("verify new a %d %d", 10*fillChunk, fillData)
		r.script.Must("start meta-1")
		r.Active()

		r.script.Must("stop worker-1")
		says(t, r.AwaitAlarm("fill-stalled", time.Minute).GetText(), "no worker is up")
		r.refused("backup restore db@latest --to other --live", "no worker is up")
		r.script.Must("start worker-1")
		r.ends("new", "aaaaaaaaaaaw0000")
	})
}

// TestFillFromDamagedBackup: hosts get errors in just the damaged blocks, until they overwrite them or an administrator ends the fill.
func TestFillFromDamagedBackup(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newFillRack(t)
		packs, err := filepath.Glob(r.script.Dir + "/r/*/*/data/*/*")
		must(t, err)
		for _, pack := range packs {
			data, err := os.ReadFile(pack)
			must(t, err)
			if len(data) > fillData {
				data[len(data)/2]++
				must(t, os.WriteFile(pack, data, 0o600))
			}
		}
		for _, name := range []string{"overwritten", "zeroed"} {
			r.run("backup restore db@latest --to %s --live", name)
			r.awaitFill(name, metav1.FillState_FILL_STATE_UNREADABLE)
		}
		r.AwaitAlarm("fill-unreadable", time.Minute)
		got := r.content("zeroed", len(backedUp))
		if strings.ReplaceAll(got, "?", "a") != backedUp || strings.Count(got, "?")*fillData != int(r.shown("zeroed").GetFill().GetUnreadableBytes()) {
			t.Fatalf("the volume has %s, and its fill is %v", got, r.shown("zeroed").GetFill())
		}

		r.set("overwritten", strings.NewReplacer("?", "w", "a", ".").Replace(got))
		r.awaitFill("overwritten", metav1.FillState_FILL_STATE_UNSPECIFIED)
		r.has("overwritten", strings.ReplaceAll(got, "?", "w"))
		r.has("zeroed", got)
		r.run("volume fill zeroed --zero-lost")
		r.ends("zeroed", strings.ReplaceAll(got, "?", "0"))
		r.script.Must("wait no-alarm fill-unreadable")
	})
}

// TestGiveUpFill ends a fill whose source is gone for good. The writes of the host stay.
func TestGiveUpFill(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newFillRack(t)
		r.run("backup restore db@latest --to new --live")
		r.hideRepository()
		r.set("new", "..........w")
		r.refused("volume fill new --give-up", "would become zeroes", "--yes")
		r.run("volume fill new --give-up --yes")
		r.run("volume fill new --wait")
		if got := r.content("new", len(backedUp)); got[8:] != "00w00000" {
			t.Errorf("the volume has %s", got)
		}
		r.run("repository remove r --yes")
	})
}

// TestFillInTrash: a deleted volume keeps its source, and continues when it is undeleted.
func TestFillInTrash(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newFillRack(t)
		r.run("backup restore db@latest --to new --live")
		r.run("backup restore db@latest --to purged --live")
		r.run("volume delete new")
		r.run("volume delete purged --now")
		r.script.Must("sleep 1m")
		r.refused("backup delete db@latest --yes", "ashlar volume purge")
		r.run("volume undelete new")
		r.run("volume resize new --size %d", 20*fillChunk)
		r.ends("new", backedUp+"0000")
		r.run("backup delete db@latest --yes")
	})
}

// TestRestoreInPlace keeps the identity, and can be undone in mid-fill. Later backups see what it has replaced.
func TestRestoreInPlace(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		const changed = "baaaaaaaaaab000b"
		r := newFillRack(t)
		first := strings.Fields(r.script.Must("ashlar backup list | columns ID"))[1]
		r.set("db", "b..........b...b")
		r.run("backup create db --wait")
		before := r.shown("db")

		r.run("backup restore db@%s --into db --keep-as kept", first)
		if v := r.shown("db"); !bytes.Equal(v.GetNaa(), before.GetNaa()) || v.GetMappedTo()[0] != before.GetMappedTo()[0] || v.GetFill() == nil {
			t.Fatalf("the volume is %v", v)
		}
		r.set("db", ".w")
		r.refused("backup restore db@latest --into db", "could not be kept", "ashlar volume fill db --wait")
		says(t, r.try("volume rollback db --to kept --keep-as half").Output, "db@half lacks the blocks")
		r.has("db", changed)
		r.run("volume clone db@half half")
		if got := r.content("half", 12); got[1] != 'w' || got[11] != '?' {
			t.Errorf("the snapshot from the middle of the fill has %s", got)
		}

		r.run("backup restore db@%s --into db", first)
		r.ends("db", backedUp)
		r.run("backup create db --wait")
		r.run("backup restore db@latest --to check --live")
		r.has("check", backedUp)
	})
}

// TestRollbackToOtherVolume refreshes a clone without a copy, and fills a volume that is stored elsewhere.
func TestRollbackToOtherVolume(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := &fillRack{newRack(t, "small open")}
		r.create("db")
		r.create("log")
		r.set("db", backedUp)
		r.run("volume snapshot create db,log@sunday")
		r.run("volume clone db,log@sunday test,test-log")
		r.set("db", "b")
		r.set("log", "b")
		r.set("test", ".w.............w")
		r.run("volume snapshot create db,log@monday")

		r.script.Must("stop worker-1")
		r.run("volume rollback test,test-log --to db,log@monday --keep-as kept")
		r.has("test", "b"+backedUp[1:])
		r.has("test-log", "b0")
		r.await("the clone has no data of its own", func() bool { return r.shown("test").GetAllocated() == 0 })
		says(t, r.run("volume snapshot show test@kept"), "test-log")

		r.run("volume create small --size 1MiB")
		r.run("volume create wide --size 4MiB --block-size 4096")
		r.set("small", "w")
		r.refused("volume rollback small --to db@monday", "no worker is up")
		r.refused("volume rollback test,wide --to db,db@sunday", "has blocks of 4096 bytes")
		r.has("test", "b")
		r.script.Must("start worker-1")
		r.script.Must("wait ashlar volume rollback small --to db@monday --keep-as kept")
		r.ends("small", "b"+backedUp[1:])

		r.run("volume unbind db --from host-1")
		r.run("volume delete db --now --with-snapshots")
		r.has("test", "b"+backedUp[1:])
		r.run("volume rollback test,small --to kept")
		r.has("test", "awaaaaaaaaaa000w")
		r.has("small", "w")
	})
}

// TestFillWaitsForSpace: the copy in the background leaves the rest of a disk to hosts.
func TestFillWaitsForSpace(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := &fillRack{newRack(t, "small open disk=2GiB chunkserver.reserve-bytes=33554432", slowPass)}
		r.backUp()
		r.run("backup restore db@latest --to new --live")
		r.script.Must("disk chunkserver-1 fill 250MiB")
		r.awaitFill("new", metav1.FillState_FILL_STATE_PAUSED)
		says(t, r.AwaitAlarm("work-stuck", time.Minute).GetText(), "fill of volume new", "waiting for space")
		if data, err := r.read("new", 11*fillChunk, 4096, time.Minute); err != nil || !bytes.Equal(data, transcript.Pattern("a", 11*fillChunk, 4096)) {
			t.Fatalf("a fetch has failed: %v", err)
		}
		r.script.Must("disk chunkserver-1 unfill")
		r.ends("new", backedUp)
	})
}

// TestGatewayCannotReachWorker: the fill advances, but hosts wait. The status says where to look.
func TestGatewayCannotReachWorker(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newFillRack(t)
		r.script.Must("cut gateway-1 worker-1")
		r.run("backup restore db@latest --to new --live")
		if _, err := r.read("new", 11*fillChunk, 4096, 13*time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the read has ended with %v", err)
		}
		says(t, r.AwaitAlarm("commands-wait", 2*time.Second).GetRemedy(), "reaches the port of each worker")
	})
}

// TestRestoreOfGroupInPlace gives each volume its own backup, in whatever order they are named.
func TestRestoreOfGroupInPlace(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := &fillRack{newRack(t, "small open")}
		for name, content := range map[string]string{"db": "a", "log": "b", "other": "w"} {
			r.create(name)
			r.set(name, content)
		}
		r.run("repository add r $DIR/r --key-file $DIR/key")
		id := strings.Fields(r.script.Must("ashlar backup create log,db --wait -o json 2>/dev/null | json backup"))
		r.run("volume rename db renamed")
		r.run("backup restore %s --into log,renamed --wait", id[len(id)-1])
		r.has("renamed", "a")
		r.has("log", "b")
		r.run("backup restore %s --into log,other --wait", id[len(id)-1])
		r.has("other", "a")
	})
}

// TestGroupCountsAgainstOvercommit clones two volumes, of which only one fits.
func TestGroupCountsAgainstOvercommit(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		r.script.Must("wait ashlar volume create a --size 1GiB")
		r.run("volume create b --size 1GiB")
		r.run("pool set default --overcommit-max 1")
		r.run("volume snapshot create a,b@s")
		r.refused("volume clone a,b@s one,two", "would total more than")
		r.run("volume clone a@s one")
	})
}

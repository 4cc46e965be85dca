package scenario

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// TestFillAfterMetadataRestore restores metadata from before or during a fill, while that runs and after its end.
func TestFillAfterMetadataRestore(t *testing.T) {
	for _, how := range []string{"--to new --live", "--into db"} {
		for _, file := range []string{"before", "during"} {
			t.Run(how+" "+file, func(t *testing.T) {
				scenario(t, func(t *testing.T) {
					const want = "waaaaaaaaaaw000w"
					volume := strings.Fields(how)[1]
					r := newFillRack(t)
					r.set("db", "bbbbbbbbbbbbbb")
					r.run("metadata backup $DIR/before")
					r.run("backup restore db@latest %s", how)
					r.script.Must("sleep 10s")
					r.run("metadata backup $DIR/during")
					r.set(volume, "w..........w...w")

					back := r.hideRepository()
					r.restoreMetadata(file, volume)
					r.awaitFill(volume, metav1.FillState_FILL_STATE_STALLED)
					back()
					r.ends(volume, want)

					r.hideRepository()
					r.restoreMetadata(file, volume)
					r.ends(volume, want)
					if lost := r.shown(volume).GetLost(); lost != nil {
						t.Errorf("the volume has lost %v", lost)
					}
				})
			})
		}
	}
}

// newSpreadRack returns a rack whose copysets have one replica each, on one of two disks.
func newSpreadRack(t *testing.T, settings ...string) *fillRack {
	const spread = "small open chunkservers=2 metaserver.replicas=1 metaserver.copysets-per-chunkserver=3"
	r := &fillRack{newRack(t, append([]string{spread, quickDown}, settings...)...)}
	r.try("pool set default --accept-one-copy")
	r.backUp()
	return r
}

// loseMetadataAfter starts a command, and restores older metadata after a time. Requests reach one disk late, and it then crashes,
// so it may miss one that the other has stored.
func (r *fillRack) loseMetadataAfter(pause time.Duration, line string) {
	r.t.Helper()
	r.run("metadata backup $DIR/before --force")
	r.script.Must("delay meta-1 chunkserver-2 150ms")
	ctx, cancel := context.WithCancel(r.t.Context())
	done := r.background(ctx, io.Discard, line)
	time.Sleep(pause)
	r.script.Must("kill chunkserver-2")
	r.script.Must("kill meta-1")
	cancel()
	<-done
	r.Heal()
	r.script.Must("start chunkserver-2")
	r.Etcd.Wipe()
	r.Etcd.Start()
	r.script.Must("start meta-1")
	r.loseMetadata("before")
}

// TestMetadataRestoreBetweenCopysets loses the metadata at each step of the start of a fill or a rollback. The volume then has all of
// its old content, or all of the new.
func TestMetadataRestoreBetweenCopysets(t *testing.T) {
	const old = "bbbbbbbbbbbbbbbb"
	for _, line := range []string{"backup restore db@latest --into test", "volume rollback test --to db@s"} {
		t.Run(line, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newSpreadRack(t)
				r.run("volume snapshot create db@s")
				r.run("volume clone db@s test")
				r.set("test", old)
				r.run("volume unbind test --from host-1")
				// The steps take a varying time, so the search for the one that is half done can go too far, and then goes back.
				halfDone := func() bool { return strings.Contains(r.Log(), `"work": "rollback"`) }
				seen := map[string]bool{}
				pause := 750 * time.Millisecond
				for round := 0; !halfDone() && round < 30; round++ {
					r.loseMetadataAfter(pause, line)
					r.awaitBack("test")
					r.try("volume accept --all")
					r.await("the end of the rollback", func() bool { return r.shown("test").GetWork() == nil })
					r.run("volume fill test --wait")
					got := r.content("test", len(old))
					seen[got] = true
					switch {
					case got == old:
						pause += 120 * time.Millisecond
					case got != backedUp:
						t.Fatalf("after %v the volume has %s", pause, got)
					case !halfDone():
						r.set("test", old)
						pause -= 70 * time.Millisecond
					}
					r.run("volume unbind test --from host-1")
				}
				if len(seen) != 2 || !halfDone() {
					t.Fatalf("%v was seen; a half-done rollback: %t", seen, halfDone())
				}
				if strings.HasPrefix(line, "volume") && r.shown("test").GetBase().GetName() != "db@s" {
					t.Errorf("the volume is %v", r.shown("test"))
				}
			})
		})
	}
}

// TestMetadataRestoreBetweenDetaches loses the metadata when only the copysets of one disk have ended a fill.
func TestMetadataRestoreBetweenDetaches(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newSpreadRack(t, slowPass)
		r.run("backup restore db@latest --to new --live")
		r.set("new", "w..............w")
		r.run("metadata backup $DIR/during")
		r.script.Must("cut meta-1 chunkserver-2")
		r.awaitFill("new", metav1.FillState_FILL_STATE_ENDING)
		r.script.Must("sleep 2s")
		r.script.Must("kill meta-1")
		r.Heal()
		r.Etcd.Wipe()
		r.Etcd.Start()
		r.script.Must("start meta-1")
		r.restoreMetadata("during", "new")
		r.ends("new", "waaaaaaaaaaa000w")
	})
}

// salvageDisks kills chunkservers for good, starts others, salvages the cluster and accepts its volumes.
func (r *fillRack) salvageDisks(lost []*testcluster.Chunkserver, start ...*testcluster.Chunkserver) {
	r.t.Helper()
	(&lossRack{rack: r.rack}).salvageDisks(lost, start...)
}

// TestFillAfterSalvageWithoutSurvivor: the blocks of a lost copyset fail. Data from the source would undo the host's writes.
func TestFillAfterSalvageWithoutSurvivor(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newSpreadRack(t, slowPass)
		r.run("backup restore db@latest --to new --live")
		r.set("new", "wwwwww")
		r.salvageDisks(r.Chunkservers[1:])
		got := r.content("new", len(backedUp))
		r.ends("new", got)
		for i, want := range "wwwwwwaaaaaa0000" {
			if got[i] != '?' && rune(got[i]) != want || !strings.Contains(got[:6], "?") {
				t.Fatalf("the volume has %s", got)
			}
		}
		r.AwaitAlarm("volume-lost-blocks", time.Minute)

		r.run("backup restore db@latest --into new")
		r.ends("new", backedUp)
		if lost := r.shown("new").GetLost(); lost != nil {
			t.Errorf("the volume has still lost %v", lost)
		}
	})
}

// TestFillAfterSalvageWithStaleSurvivor: what the survivor has missed is filled again. If the fill has ended, it is lost, and never zeroes.
func TestFillAfterSalvageWithStaleSurvivor(t *testing.T) {
	for _, c := range []struct{ missedStart, ended bool }{{true, false}, {false, false}, {true, true}, {false, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newFillRack(t)
				survivor := r.Chunkservers[2]
				if c.missedStart {
					survivor.Kill()
				}
				r.run("backup restore db@latest --to new --live")
				r.script.Must("sleep 1s")
				survivor.Kill()
				r.script.Must("sleep 25s")
				if c.ended {
					r.run("volume fill new --wait")
				}
				r.salvageDisks(r.Chunkservers[:2], survivor)
				if !c.ended {
					r.ends("new", backedUp)
					return
				}
				if got := r.content("new", 12); strings.Trim(got, "a?") != "" || got[11] != '?' {
					t.Fatalf("the volume has %s", got)
				}
				r.AwaitAlarm("volume-lost-blocks", time.Minute)
			})
		})
	}
}

// TestStaleSurvivorAfterMetadataRestore: a survivor from before a restore in place does not bring the replaced content back.
func TestStaleSurvivorAfterMetadataRestore(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := &fillRack{newRack(t, "small open", quickDown)}
		r.backUp()
		r.set("db", "bbbb")
		r.run("metadata backup $DIR/before")
		survivor := r.Chunkservers[2]
		survivor.Kill()
		r.run("backup restore db@latest --into db --wait")
		r.restoreMetadata("before", "db")
		r.salvageDisks(r.Chunkservers[:2], survivor)
		r.has("db", "????")
	})
}

package scenario

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	oldTarget = "iqn.2001-04.com.example:db"
	oldLUN    = "iscsi://10.0.1.1/" + oldTarget + "/0"
)

// newMigration returns a cluster beside the cluster b, which offers the LUN oldLUN. That has the content backedUp.
func newMigration(t *testing.T, settings ...string) *fillRack {
	r := &fillRack{newRack(t, append([]string{"small open", quickDown, slowPass}, settings...)...)}
	san := r.second(threeDisks)
	r.script.Must("on b wait ashlar volume create old --size 44MiB")
	for i := range strings.Count(backedUp, "a") {
		r.script.Must("on b write old a %d %d", i*fillChunk, fillData)
	}
	r.script.Must("on b logout old")
	san.run("volume unbind old --yes")
	san.run("target create %s", oldTarget)
	san.run("target map %s old", oldTarget)
	san.run("target allow %s --initiator * --no-chap", oldTarget)
	r.script.Must("wait ashlar volume scan %s", oldLUN)
	return r
}

// TestBlockOfLUNGoesBad: a block of the fingerprint that becomes unreadable is no write of a host.
func TestBlockOfLUNGoesBad(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newMigration(t)
		r.run("volume create new --from %s", oldLUN)
		r.script.Must("verify new a 0 4KiB")
		r.script.Must("sleep 10s")
		for i := range 3 {
			r.script.Must("on b disk chunkserver-%d damage a 0", i+1)
		}
		r.ends("new", backedUp)
	})
}

// TestReleasedLUNStaysFree: a worker that has missed the deletion of the volume does not take the LUN from its hosts again.
func TestReleasedLUNStaysFree(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newMigration(t, "workers=2")
		r.run("volume create new --from %s", oldLUN)
		r.script.Must("sleep 2s")
		owner := r.shown("new").GetFill().GetWorker()
		r.script.Must("cut meta-1 worker-%s", owner[len(owner)-1:])
		r.script.Must("sleep 10s")
		r.run("volume delete new --now")
		r.run("volume scan %s --release", oldLUN)
		r.script.Must("sleep 25s")
		r.Heal()
		r.script.Must("sleep 10s")
		reply, err := r.Admin.ScanLuns(t.Context(), &metav1.ScanLunsRequest{Url: oldLUN})
		if err != nil || len(reply.GetLuns()) != 1 || reply.GetLuns()[0].GetReservedByCluster() {
			t.Errorf("the scan finds %v: %v", reply, err)
		}
	})
}

// TestHangingSANDelaysNoOtherFill has hosts wait for three fills from one SAN.
func TestHangingSANDelaysNoOtherFill(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newMigration(t)
		r.backUp()
		hanging := []string{"x", "y", "z"}
		for _, v := range hanging {
			r.run("volume create %s --from %s", v, oldLUN)
		}
		r.run("backup restore db@latest --to new --live")
		r.script.Must("on b kill chunkserver-1 chunkserver-2")

		var hosts sync.WaitGroup
		defer hosts.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, v := range hanging {
			h, err := r.script.Host(v)
			must(t, err)
			hosts.Go(func() {
				_ = h.DoContext(ctx, func(ctx context.Context, s *initiator.Session) error {
					return s.Read(ctx, 32*mib/512, 512, make([]byte, 8*mib))
				})
			})
		}
		time.Sleep(time.Second)
		_, err := r.read("new", 11*fillChunk, 4096, 2*time.Second)
		must(t, err)
	})
}

// TestFirstFillSurvivesMetadataRestore moves a LUN into a cluster that has never had a snapshot.
func TestFirstFillSurvivesMetadataRestore(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newMigration(t)
		r.run("metadata backup $DIR/before")
		r.run("volume create new --from %s", oldLUN)
		r.set("new", "w")
		r.restoreMetadata("before", "new")
		r.ends("new", "w"+backedUp[1:])
	})
}

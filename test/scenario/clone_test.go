package scenario

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// golden creates the volume golden from an image with holes, and returns its bytes. It is striped, and ends within a block.
func (r *rack) golden() []byte {
	r.t.Helper()
	image := make([]byte, 10*mib+512)
	rand.Read(image[:3*mib])
	rand.Read(image[9*mib:])
	must(r.t, os.WriteFile(r.script.Dir+"/golden.raw", image, 0o600))
	r.run("volume create golden --from $DIR/golden.raw --chunk-size 1M --stripe-unit 64K --stripe-count 4")
	return image
}

// TestClones goes through the life of clones, as an administrator and a host see it.
func TestClones(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		golden := r.attach("golden", r.golden())
		golden.whole("imported")
		r.await("the volume is thin", func() bool {
			return strings.Contains(golden.run("volume show VOL -o json"), fmt.Sprint(`"allocated_bytes": `, 4*mib+4096))
		})
		first := golden.take("v1")
		golden.write(0, mib)

		says(t, golden.run("volume clone VOL@v1 child"), "golden@v1")
		child := r.attach("child", first)
		child.write(512, 512)
		child.unmap(mib, mib)
		child.run("volume resize VOL --size 40M")
		child.want = append(child.want, make([]byte, 40*mib-len(first))...)
		child.write(30*mib, 4096)
		child.whole("written")
		child.exported("s", child.take("s"))
		if got, want := child.diff("--to s"), "data 0+1048576, data 2097152+1048576, data 9437184+1052672, data 31457280+4096, "; got != want {
			t.Errorf("diff: %s, want %s", got, want)
		}
		child.run("volume clone VOL@s grandchild")
		grandchild := r.attach("grandchild", child.want)
		says(t, child.run("volume snapshot show VOL@s"), "grandchild")
		golden.run("volume snapshot delete VOL@v1")

		for _, v := range []*snapped{golden, child} {
			v.whole("before its deletion")
			r.unexport(v.volume)
			v.run("volume delete VOL --with-snapshots --now")
		}
		r.await("the status tells of the bases", func() bool { return strings.Contains(r.run("cluster status"), "Clones still use 4.0 MiB") })
		grandchild.whole("without its parents")
		says(t, grandchild.run("volume show VOL"), "child@s (deleted", "depth 2")
		says(t, grandchild.run("volume flatten VOL --wait"), "has all its data itself")
		grandchild.whole("flattened")
		r.await("the bases are freed", func() bool {
			return strings.Contains(r.run("chunkserver show 1 -o json"), `"versions_bytes": 0,`)
		})
		says(t, r.run("selftest clones"), "6 passed, 0 failed")
		if out := r.run("volume list") + r.run("target list"); strings.Contains(out, "selftest") {
			t.Errorf("the selftest leaves something: %s", out)
		}
	})
}

// TestRollback: a rollback gives content and size back, tells the host, and can be undone.
func TestRollback(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		v := r.attach("golden", r.golden())
		old := v.take("old")
		v.run("volume resize VOL --size 40M")
		v.want = append(v.want, make([]byte, 40*mib-len(old))...)
		v.write(0, mib)
		v.write(30*mib, mib)
		v.unmap(2*mib, mib)
		lost := slices.Clone(v.want)

		v.refused("volume rollback VOL --to old", "have not logged out", hostName, "--attached")
		v.refused("volume rollback VOL --to never --attached", "there is no snapshot golden@never")
		says(t, v.run("volume rollback VOL --to old --attached --keep-as lost"), "ashlar volume rollback golden --to lost")
		v.want = old
		if !v.told(0x06, 0x28, 0x00) || !v.told(0x06, 0x2A, 0x09) {
			t.Error("the host is not told 28/00 and 2A/09")
		}
		v.whole("rolled back")
		v.run("volume resize VOL --size 40M")
		v.want = append(slices.Clone(old), make([]byte, 40*mib-len(old))...)
		v.write(4096, 4096)
		v.whole("grown again")
		v.exported("new", v.take("new"))
		if got, want := v.diff("--from old --to new"), "data 4096+4096, "; got != want {
			t.Errorf("diff across the rollback: %s, want %s", got, want)
		}

		v.session().Logout(t.Context())
		says(t, v.run("volume rollback VOL --to lost"), "before-rollback-")
		v.want = lost
		v.whole("undone")
		v.exported("old", old)
	})
}

// TestRollbackWithKill kills each kind of daemon in a rollback, and then in a flatten. A write that was acknowledged is in
// the snapshot of the previous content, and none lands afterwards.
func TestRollbackWithKill(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "metaservers=2 gateways=2")
		v := r.attach("golden", r.golden())
		for i, name := range []string{"chunkserver-2", "gateway-2", "the active metaserver"} {
			victim := func() *testcluster.Daemon {
				if name == "the active metaserver" {
					return r.Active().Daemon
				}
				return r.Daemon(name)
			}
			old := v.take(fmt.Sprint("old", i))
			acknowledged := v.writeUntilRefused()
			r.killIn(victim(), "rollback", fmt.Sprint("volume rollback golden --attached --to old", i, " --keep-as lost", i))
			n := <-acknowledged
			if !bytes.Equal(v.streamed(fmt.Sprint("lost", i))[:n], v.want[:n]) {
				t.Errorf("%s: the snapshot of the previous content lacks some of %d acknowledged bytes", name, n)
			}
			v.want = old
			v.whole(name + " was killed in the rollback")
			r.killIn(victim(), "flatten", "volume flatten golden --wait")
			v.whole(name + " was killed in the flatten")
		}
		r.healthy()
		r.compareAllReplicas()
	})
}

// writeUntilRefused writes block after block until a command is not GOOD, and returns after the first ten. The channel
// gets the number of acknowledged bytes.
func (v *snapped) writeUntilRefused() <-chan int {
	const block, pause = 4096, 20 * time.Millisecond
	s := v.session()
	acknowledged := make(chan int, 1)
	go func() {
		at := 0
		for next := make([]byte, block); at+block <= len(v.want); at += block {
			next[0]++
			if s.Write(v.t.Context(), uint64(at/512), 512, next) != nil {
				break
			}
			copy(v.want[at:], next)
			time.Sleep(pause)
		}
		acknowledged <- at
	}()
	time.Sleep(10 * pause)
	return acknowledged
}

// killIn runs a command, and kills a daemon while the only volume has a kind of work. It starts the daemon again.
func (r *rack) killIn(victim *testcluster.Daemon, kind, line string) {
	r.t.Helper()
	setSyncDelay := func(delay time.Duration) {
		for _, s := range r.Chunkservers {
			s.Disk.SetSyncDelay(delay)
		}
	}
	setSyncDelay(20 * time.Millisecond) // so that the work takes time
	done := r.background(r.t.Context(), io.Discard, line)
	for ; ; time.Sleep(5 * time.Millisecond) {
		reply, err := r.Admin.ListVolumes(r.t.Context(), &metav1.ListVolumesRequest{})
		must(r.t, err)
		if reply.GetVolumes()[0].GetWork().GetKind() == kind {
			break
		}
		if len(done) > 0 {
			r.t.Fatalf("%s has ended before the kill: %v", line, <-done)
		}
	}
	time.Sleep(mathrand.N(20 * time.Millisecond))
	victim.Kill()
	setSyncDelay(0)
	victim.Start()
	victim.AwaitReady()
	must(r.t, <-done)
}

// TestRollbackNeedsSessionReports: an alias in Latin-1 does not hide a host from the check of a rollback, and a dead gateway
// blocks the rollback until it is removed.
func TestRollbackNeedsSessionReports(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const name = "iqn.2026-11.dev.ashlar.test:latin"
		const rollback = "volume rollback db --to old"
		r := newRack(t, threeDisks, "gateways=2")
		r.volume("db", "16MiB")
		r.run("target allow %sdb --no-chap --initiator %s", targetPrefix, name)
		r.run("volume snapshot create db@old")
		latin := wire.Login{Initiator: name, Target: targetPrefix + "db", Keys: wire.WithKeys("InitiatorAlias=B\xfcro-PC")}
		h, err := wire.Open(t.Context(), r.Gateways[1].Address, latin)
		must(t, err)
		defer h.Close()
		r.refused(rollback, "have not logged out", name)
		must(t, h.Logout())
		r.script.Must("sleep 2s")

		r.Gateways[1].Kill()
		r.awaitProblem("Gateway gateway-2 (")
		r.refused(rollback, "(ashlar gateway remove gateway-2)")
		r.run("gateway remove gateway-2")
		r.run(rollback)
	})
}

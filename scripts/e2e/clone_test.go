//go:build e2e

package e2e

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	mib       = 1 << 20
	cloneHost = "iqn.2026-12.dev.ashlar.test:host"
)

// bound gives a volume a target, and logs in to it. want are its bytes.
func bound(t *testing.T, cl *cluster.Cluster, volume string, want []byte) *snapped {
	t.Helper()
	v := &snapped{t: t, unit: unit{portal: cl.Portals[0], target: "iqn.2026-12.dev.ashlar.test:" + volume, volume: volume, cl: cl}, want: slices.Clone(want)}
	v.run("target create " + v.target)
	v.run("target map " + v.target + " --lun 0 --volume VOL")
	v.run("target allow " + v.target + " --initiator *")
	v.login()
	t.Cleanup(func() { v.s.Close() })
	return v
}

func (v *snapped) login() {
	v.t.Helper()
	var err error
	v.s, _, err = at(v.t, v.portal, v.target, cloneHost, 0)
	must(v.t, err)
}

func (v *snapped) unmap(at, n int) {
	v.t.Helper()
	clear(v.want[at : at+n])
	must(v.t, again(func() error { return v.s.Unmap(v.t.Context(), uint64(at/512), uint32(n/512)) }))
}

// whole reads the volume, and compares it with its bytes.
func (v *snapped) whole(when string) {
	v.t.Helper()
	for at := 0; at < len(v.want); at += mib {
		got := make([]byte, min(mib, len(v.want)-at))
		must(v.t, again(func() error { return v.s.Read(v.t.Context(), uint64(at/512), 512, got) }))
		if !bytes.Equal(got, v.want[at:at+len(got)]) {
			v.t.Fatalf("%s: volume %s has other bytes in MiB %d", when, v.volume, at/mib)
		}
	}
}

// told sends TEST UNIT READY, and compares the sense code.
func (v *snapped) told(key, asc, ascq byte) bool {
	v.t.Helper()
	_, err := command(v.t, v.s, 0, nil, 0x00)
	return refusedWith(err, key, asc, ascq)
}

// imported makes the volume golden of an image with holes, and returns its bytes. It is striped, and ends within a block.
func imported(t *testing.T, cl *cluster.Cluster) []byte {
	t.Helper()
	image, file := make([]byte, 10*mib+512), filepath.Join(t.TempDir(), "golden.raw")
	_, _ = rand.Read(image[:3*mib])
	_, _ = rand.Read(image[9*mib:])
	must(t, os.WriteFile(file, image, 0o600))
	tool(t, toolMax, "qemu-img", "convert", "-O", "qcow2", file, file+".qcow2")
	admin(t, cl, "volume", "create", "golden", "--from", file+".qcow2", "--chunk-size", "1M", "--stripe-unit", "64K", "--stripe-count", "4")
	return image
}

// TestClones goes through the life of clones, as an administrator and a host see it.
func TestClones(t *testing.T) {
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
	golden := bound(t, cl, "golden", imported(t, cl))
	golden.whole("imported")
	eventually(t, "the volume is thin", func() bool {
		return strings.Contains(golden.run("volume show VOL -o json"), fmt.Sprint(`"allocated_bytes": `, 4*mib+4096))
	})
	first := golden.take("v1")
	golden.write(0, mib)

	says(t, golden.run("volume clone VOL@v1 child"), "golden@v1")
	child := bound(t, cl, "child", first)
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
	grandchild := bound(t, cl, "grandchild", child.want)
	says(t, child.run("volume snapshot show VOL@s"), "grandchild")
	golden.run("volume snapshot delete VOL@v1")
	for _, v := range []*snapped{golden, grandchild} {
		if _, err := command(t, v.s, 0, nil, 0x48, 0x02); !refusedWith(err, 0x05, 0x2C, 0x00) {
			t.Errorf("SANITIZE of %s: %v, want 05/2C/00", v.volume, err)
		}
	}

	for _, v := range []*snapped{golden, child} {
		v.whole("before its deletion")
		v.run("target unmap " + v.target + " --lun 0")
		v.run("volume delete VOL --with-snapshots --now")
	}
	eventually(t, "the status tells of the bases", func() bool { return strings.Contains(admin(t, cl, "cluster", "status"), "Clones still use 4.0 MiB") })
	grandchild.whole("without its parents")
	says(t, grandchild.run("volume show VOL"), "child@s (deleted", "depth 2")
	says(t, grandchild.run("volume flatten VOL --wait"), "has all its data itself")
	grandchild.whole("flattened")
	eventually(t, "the bases are freed", func() bool {
		return strings.Contains(admin(t, cl, "chunkserver", "show", "1", "-o", "json"), `"versions_bytes": 0,`)
	})
	says(t, admin(t, cl, "selftest", "clones"), "6 passed, 0 failed")
	if out := admin(t, cl, "volume", "list") + admin(t, cl, "target", "list"); strings.Contains(out, "selftest") {
		t.Errorf("the selftest leaves something: %s", out)
	}
}

// TestRollback: a rollback gives content and size back, tells the host, and can be undone.
func TestRollback(t *testing.T) {
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
	v := bound(t, cl, "golden", imported(t, cl))
	old := v.take("old")
	v.run("volume resize VOL --size 40M")
	v.want = append(v.want, make([]byte, 40*mib-len(old))...)
	v.write(0, mib)
	v.write(30*mib, mib)
	v.unmap(2*mib, mib)
	lost := slices.Clone(v.want)

	v.refused("volume rollback VOL --to old", "hosts are logged in", cloneHost, "--attached")
	v.refused("volume rollback VOL --to never --attached", "there is no snapshot golden@never")
	says(t, v.run("volume rollback VOL --to old --attached --keep-as lost"), "ashlar volume rollback golden --to lost")
	if v.want = old; !v.told(0x06, 0x28, 0x00) || !v.told(0x06, 0x2A, 0x09) {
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

	v.s.Close()
	says(t, v.run("volume rollback VOL --to lost"), "before-rollback-")
	v.login()
	v.want = lost
	v.whole("undone")
	v.exported("old", old)
}

// TestFaultRollback kills each kind of daemon in a rollback, and then in a flatten.
// A write that was answered is in the snapshot of before, and none lands afterwards.
func TestFaultRollback(t *testing.T) {
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB", Metaservers: 2, Gateways: 2})
	v := bound(t, cl, "golden", imported(t, cl))
	for i, victim := range sized([]string{"chunkserver-2"}, []string{"metaserver", "gateway-2", "chunkserver-2"}) {
		if victim == "metaserver" {
			victim = metaserver(active(t, cl, takeOver))
		}
		old := v.take(fmt.Sprint("old", i))
		var wg sync.WaitGroup
		busy, answered := make(chan struct{}), 0
		wg.Go(func() { // until the first command that is not GOOD
			signal := sync.OnceFunc(func() { close(busy) })
			defer signal()
			for next := make([]byte, 4096); answered < len(old)/4096; answered++ {
				if answered == 10 {
					signal()
				}
				if next[0]++; v.s.Write(t.Context(), uint64(answered*8), 512, next) != nil {
					return
				}
				copy(v.want[answered*4096:], next)
				time.Sleep(2 * time.Millisecond)
			}
		})
		<-busy
		killIn(t, cl, victim, "rollback", fmt.Sprint("volume rollback golden --attached --to old", i, " --keep-as lost", i))
		wg.Wait()
		lost := []byte(v.run(fmt.Sprint("volume export VOL@lost", i, " -")))
		if !bytes.Equal(lost[:answered*4096], v.want[:answered*4096]) {
			t.Errorf("%s: the snapshot of before lacks some of %d answered writes", victim, answered)
		}
		v.want = old
		v.whole(victim + " was killed in the rollback")
		killIn(t, cl, victim, "flatten", "volume flatten golden --wait")
		v.whole(victim + " was killed in the flatten")
	}
	awaitHealthy(t, cl, 30*time.Second)
	var list []struct{ ID int }
	must(t, json.Unmarshal([]byte(admin(t, cl, "copyset", "list", "-o", "json")), &list))
	if len(list) == 0 {
		t.Fatal("no copysets are listed")
	}
	for _, c := range list {
		_, err := cl.AdminUntil(t.Context(), "copyset", "verify", strconv.Itoa(c.ID))
		must(t, err)
	}
}

// killIn runs a command, and kills a daemon while a volume has a kind of work. It starts the daemon again.
func killIn(t *testing.T, cl *cluster.Cluster, victim, state, line string) {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		_, err := cl.Admin(t.Context(), strings.Fields(line)...)
		done <- err
	}()
	inside := catch(t, cl, state, done)
	must(t, cl.Kill(victim))
	for _, role := range cl.Roles("chunkserver") {
		if role != victim {
			must(t, cl.Signal(role, syscall.SIGCONT))
		}
	}
	t.Logf("%s is killed, within %q: %v", victim, state, inside)
	must(t, cl.StartRole(t.Context(), victim))
	must(t, <-done)
}

// catch lets the chunkservers run for moments only, until a volume has a kind of work or the command is done. They stay stopped.
func catch(t *testing.T, cl *cluster.Cluster, state string, done chan error) bool {
	t.Helper()
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{})
	must(t, err)
	defer meta.Close()
	for pids := cl.PIDs("chunkserver"); len(done) == 0; time.Sleep(time.Millisecond) {
		for _, pid := range pids {
			must(t, syscall.Kill(pid, syscall.SIGSTOP))
		}
		r, err := meta.Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{})
		must(t, err)
		if slices.ContainsFunc(r.GetVolumes(), func(v *metav1.Volume) bool { return v.GetWork().GetKind() == state }) {
			return true
		}
		for _, pid := range pids {
			must(t, syscall.Kill(pid, syscall.SIGCONT))
		}
	}
	return false
}

// TestVMRollback: a Linux host finds its destroyed file system again after a rollback. In the second one its gateway is killed.
func TestVMRollback(t *testing.T) {
	long(t)
	t.Parallel() // most of it is waiting
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
	u := createUnit(t, cl, "64MiB")
	admin(t, cl, "volume", "create", "signal", "--size", "1M")
	admin(t, cl, "target", "map", u.target, "--lun", "1", "--volume", "signal")
	lines, over := make(chan string, 1), make(chan string, 1)
	go func() {
		defer close(lines)
		over <- guestWith(t, func(line string) {
			if _, asked, ok := strings.Cut(line, "@@@ "); ok {
				lines <- strings.TrimSpace(asked)
			}
		}, "rollback.sh", u.portal, u.target)
	}()
	rollback, answers := "volume rollback "+u.volume+" --to full --attached", byte('0')
	for asked := range lines {
		switch asked {
		case "snapshot":
			admin(t, cl, "volume", "snapshot", "create", u.volume+"@full")
		case "rollback 1":
			admin(t, cl, strings.Fields(rollback)...)
		default:
			killIn(t, cl, "gateway-1", "rollback", rollback)
		}
		answers++
		eventually(t, "the guest is told", func() bool {
			_, err := try(t, toolMax, "qemu-io", "-f", "raw", "-c", fmt.Sprintf("write -P %d 0 512", answers), fmt.Sprintf("iscsi://%s/%s/1", u.portal, u.target))
			return err == nil
		})
	}
	if len(over) > 0 {
		says(t, <-over, "rollback 1: 24 checksums hold", "rollback 2: 24 checksums hold")
	}
}

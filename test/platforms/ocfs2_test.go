//go:build e2e

package platforms

import (
	"encoding/json"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// What write_paths prints for a volume's two paths.
const ocfsWritable, ocfsFenced = "ok\nok", "Invalid exchange\nInvalid exchange"

// ocfsPaths is the number of a node's paths: two volumes at two gateways.
const ocfsPaths = 4

// ocfsRig is a cluster with a host group of two nodes.
type ocfsRig struct {
	t        *testing.T
	cl       *cluster.Cluster
	page     string
	one, two *ocfsNode
	// shared is the device with OCFS2, under fence_mpath. raw has no file system, and is under fence_scsi. It shows what happens to
	// each write of a fenced node, whereas OCFS2 resets such a node.
	shared, raw string
}

// ocfsBuildMax bounds the build of the VM image with OCFS2.
const ocfsBuildMax = 30 * time.Minute

// TestOCFS2 runs docs/ocfs2.md in two VMs that the script of "target script" has attached. Both write all the time, while gateways and
// chunkservers are killed and node2 is fenced. Every acknowledged file must reach the other node, and no write may follow the fence.
func TestOCFS2(t *testing.T) {
	testenv.Need(t, testenv.Root, "mmdebstrap") // to build the VM's image, if it is missing
	e2e.Tool(t, ocfsBuildMax, e2e.VMFile("build-ocfs2.sh"))
	r := newOCFSRig(t)
	one, two := r.one, r.two
	r.attach()
	for _, n := range []*ocfsNode{two, one} { // node2 holds the reservations
		r.follow(n, "reservation_key", r.shared)
		r.follow(n, "fence_mpath --action=on", r.shared)
		r.follow(n, "fence_scsi --action=on", r.raw)
		r.follow(n, "o2cb add-cluster", r.shared)
		n.sh("sync")
	}
	r.follow(one, "mkfs.ocfs2", r.shared)
	r.follow(one, "mount -t", r.shared)
	r.follow(two, "mount -t", r.shared)
	files1 := one.start("files", "files1")
	files2 := two.start("files", "files2")
	counter1 := one.start("counter", "counter1", r.raw, "1")
	counter2 := two.start("counter", "counter2", r.raw, "2")
	ocfsProgress(files1, files2, counter1, counter2)

	t.Log("a new session is registered by multipathd")
	one.sh("iscsiadm -m node -p %s --logout", r.cl.Portals[0])
	one.awaitPaths(ocfsPaths / 2)
	one.sh("iscsiadm -m node -p %s --login", r.cl.Portals[0])
	one.awaitPaths(ocfsPaths)
	r.writes(one, ocfsWritable, r.shared, r.raw)

	t.Log("both nodes continue without a gateway and a chunkserver")
	r.without("gateway-1", "chunkserver-1", func() {
		ocfsProgress(files1, files2, counter1, counter2)
		one.verify(files2)
		two.verify(files1)
	})

	t.Log("fence_scsi cuts off node2, also at a gateway that is down")
	var last string
	r.without("gateway-2", "chunkserver-2", func() {
		ocfsProgress(files1, files2, counter1, counter2)
		r.follow(one, "fence_scsi --action=off", r.raw)
		last = r.counterOfNode2()
		r.refused(counter2, last)
		ocfsProgress(files1, files2, counter1)
	})
	r.writes(two, ocfsFenced, r.raw)
	r.writes(two, ocfsWritable, r.shared)
	r.writes(one, ocfsWritable, r.shared, r.raw)

	t.Log("fence_mpath cuts off node2, which resets itself, and node1 replays its journal")
	r.without("gateway-1", "chunkserver-3", func() {
		ocfsProgress(files1, files2, counter1)
		r.follow(one, "fence_mpath --action=off", r.shared)
		ocfsPoll.Eventually(t, "the reset of node2", func() bool { return !two.running() })
		if !regexp.MustCompile(`(?s)o2hb_do_disk_heartbeat:\d+ ERROR: Write error -52.*(Kernel panic|sorry to be fencing)`).MatchString(two.console()) {
			t.Fatal("node2 did not end because its heartbeat met a reservation conflict")
		}
		ocfsProgress(files1, counter1)
		one.verify(files2)
		one.sh("dmesg | grep 'ocfs2: End replay journal'")
	})

	t.Log("node2 logs in at boot, and stays fenced until it registers")
	two.boot()()
	two.awaitPaths(ocfsPaths)
	r.writes(two, ocfsFenced, r.shared, r.raw)
	now := r.counterOfNode2()
	if now != last {
		t.Fatalf("the counter of node2 was %s when it was fenced, and is now %s", last, now)
	}
	r.follow(two, "fence_mpath --action=on", r.shared)
	r.writes(two, ocfsWritable, r.shared)
	r.follow(two, "mount -t", r.shared)
	again := two.start("files", "again")
	ocfsProgress(files1, again, counter1)

	for _, w := range []ocfsWriter{files1, counter1, again} {
		w.node.sh("touch /run/stop")
		w.await("to stop", func() bool { return w.last("stopped") != nil })
	}
	two.verify(files1)
	one.verify(again)
	two.sh("umount /srv/shared")
	one.sh("umount /srv/shared")
	// With -n, fsck.ocfs2 can exit with 0 after it has found something. Each finding has a code in brackets.
	report := one.sh("fsck.ocfs2 -fn %s", r.shared)
	if !strings.Contains(report, "All passes succeeded") || regexp.MustCompile(`\[[A-Z_]+\]`).MatchString(report) {
		t.Fatal("the file system is not clean")
	}
}

func newOCFSRig(t *testing.T) *ocfsRig {
	page, err := os.ReadFile("../../docs/ocfs2.md")
	e2e.Must(t, err)
	dir := t.TempDir()
	r := &ocfsRig{
		t:    t,
		cl:   e2e.StartCluster(t, cluster.Options{Gateways: 2, Volume: "demo=1MiB"}),
		page: string(page),
		one:  &ocfsNode{t: t, number: 1, dir: dir},
		two:  &ocfsNode{t: t, number: 2, dir: dir},
	}
	r.shared = r.createVolume("shared", "900MiB")
	r.raw = r.createVolume("raw", "16MiB")
	return r
}

// createVolume returns the path of a new volume's multipath device.
func (r *ocfsRig) createVolume(name, size string) string {
	e2e.Admin(r.t, r.cl, "volume", "create", name, "--size", size)
	var v struct{ NAA string }
	e2e.Must(r.t, json.Unmarshal([]byte(e2e.Admin(r.t, r.cl, "volume", "show", name, "-o", "json")), &v))
	return "/dev/mapper/3" + v.NAA
}

// attach creates the host group, boots the nodes and runs the group's script on them, once after each volume is mapped.
func (r *ocfsRig) attach() {
	t := r.t
	load, err := os.ReadFile("testdata/ocfs2/load.py")
	e2e.Must(t, err)
	e2e.Admin(t, r.cl, "target", "create", "nodes", "--host", "node1="+r.one.initiator(), "--host", "node2="+r.two.initiator())
	waitForOne := r.one.boot()
	waitForTwo := r.two.boot()
	t.Cleanup(func() {
		if t.Failed() {
			r.one.logConsole()
			r.two.logConsole()
		}
	})
	waitForOne()
	waitForTwo()
	r.one.put("load.py", string(load))
	r.two.put("load.py", string(load))
	for _, volume := range []string{"shared", "raw"} {
		e2e.Admin(t, r.cl, "target", "map", "nodes", volume)
		for _, n := range []*ocfsNode{r.one, r.two} {
			n.put("attach.sh", e2e.Admin(t, r.cl, "target", "script", "nodes", "--system", "linux", "--host", n.initiator()))
			n.sh("sh attach.sh")
		}
	}
	r.awaitPaths(ocfsPaths)
}

// follow runs the shell block of the page that contains text.
func (r *ocfsRig) follow(n *ocfsNode, text, device string) {
	r.t.Helper()
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(r.page, -1) {
		if strings.Contains(block[1], text) {
			n.sh("%s", strings.NewReplacer("$DEV", device, "$KEY", strconv.Itoa(n.number), "$FAILED", "2").Replace(block[1]))
			return
		}
	}
	r.t.Fatalf("docs/ocfs2.md has no block with %q", text)
}

// without runs f while a gateway and a chunkserver are dead. Then it starts them, and waits for the paths to return.
func (r *ocfsRig) without(gateway, chunkserver string, f func()) {
	r.t.Helper()
	e2e.Must(r.t, r.cl.Kill(gateway))
	e2e.Must(r.t, r.cl.Kill(chunkserver))
	r.awaitPaths(ocfsPaths / 2)
	f()
	e2e.Must(r.t, r.cl.StartRole(r.t.Context(), gateway))
	e2e.Must(r.t, r.cl.StartRole(r.t.Context(), chunkserver))
	r.awaitPaths(ocfsPaths)
}

// awaitPaths waits until each running node has that many paths.
func (r *ocfsRig) awaitPaths(want int) {
	r.t.Helper()
	for _, n := range []*ocfsNode{r.one, r.two} {
		if n.running() {
			n.awaitPaths(want)
		}
	}
}

// writes checks what happens to a node's write through each path of the devices.
func (r *ocfsRig) writes(n *ocfsNode, want string, devices ...string) {
	r.t.Helper()
	for _, device := range devices {
		got := n.sh("write_paths %s", device)
		if got != want {
			r.t.Fatalf("%s: writes to %s: got %q, want %q", n.name(), device, got, want)
		}
	}
}

// counterOfNode2 reads the block that node2 writes to the raw volume, on node1.
func (r *ocfsRig) counterOfNode2() string {
	r.t.Helper()
	return r.one.sh("dd if=%s bs=4k skip=2 count=1 iflag=direct status=none | tr -d ' '", r.raw)
}

// refused waits until a counter fails with a reservation conflict. stored is what its block held when the fence agent had returned.
// That must be the last acknowledged write, or the one that was in flight.
func (r *ocfsRig) refused(w ocfsWriter, stored string) {
	r.t.Helper()
	var failure []string
	ocfsPoll.Eventually(r.t, w.name+" to fail", func() bool {
		failure = w.last(`failed at (\d+): (\w+)\s`)
		return failure != nil
	})
	if failure[2] != "EBADE" || stored != failure[1] && stored != strconv.Itoa(w.written()) {
		r.t.Fatalf("%q after %d writes, and the block held %s", failure[0], w.written(), stored)
	}
}

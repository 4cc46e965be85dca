//go:build e2e

package platforms

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// csiSizes are small sizes for each kind of volume. mkfs.xfs needs 300 MiB.
var csiSizes = map[string]int64{"ext4": 32 << 20, "xfs": 300 << 20, "block": 4 << 20}

// TestCSINode plays the kubelet of one node with two gateways. Each part must leave nothing on the node.
func TestCSINode(t *testing.T) {
	r := newCSIRig(t, 2)
	r.startController(t)
	g := r.boot(t, "node-1")
	g.startDriver(t)
	for _, part := range []struct {
		name string
		run  func(*testing.T, *csiRig, *csiGuest)
	}{
		{"ext4", func(t *testing.T, r *csiRig, g *csiGuest) { csiNodeFileSystem(t, r, g, "ext4") }},
		{"xfs", func(t *testing.T, r *csiRig, g *csiGuest) { csiNodeFileSystem(t, r, g, "xfs") }},
		{"block", csiNodeBlock},
		{"guest", csiNodeGuestDisk},
		{"chart", csiNodeChartTest},
		{"content", csiNodeContent},
		{"readers", csiNodeReaders},
		{"paths", csiNodePaths},
		{"failed", csiNodeFailed},
		{"rebound", csiNodeRebound},
		{"key", csiNodeLostKey},
		{"talos", csiNodeTalos},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.run(t, r, g); g.checkClean(t) }) {
			return
		}
	}
}

// csiNodeFileSystem covers mount options, read-only targets, statistics, expansion, and a larger clone beside its source.
func csiNodeFileSystem(t *testing.T, r *csiRig, g *csiGuest, kind string) {
	ctx := t.Context()
	v := r.create(t, kind, csiSizes[kind], csiUse(kind, csiRWO, "noatime", "nosuid,noexec"), nil).on(t, g)
	path := v.start(t)
	empty := v.bytes(t, "a")
	v.write(t, "file")
	if used := v.bytes(t, "a").GetUsed() - empty.GetUsed(); used < 300000 || used > 1<<20 {
		t.Errorf("a file of 300,000 bytes uses %d", used)
	}
	e2e.Must(t, v.publish(ctx, "b", true))
	for p, want := range map[string]string{path: " rw,nosuid,noexec,noatime", v.target("b"): " ro,nosuid,noexec,noatime"} {
		if got := g.sh(t, "findmnt -nro FSTYPE,VFS-OPTIONS %s", p); got != kind+want {
			t.Errorf("%s is mounted as %q, want %q", p, got, kind+want)
		}
	}
	for _, p := range []string{v.staging(), path, v.target("b")} {
		g.sh(t, "findmnt -mno OPTIONS %s | grep _netdev", p)
	}
	g.refuses(t, "Read-only file system", "touch %s/x", v.target("b"))
	wantCSICode(t, v.publish(ctx, "b", false), codes.AlreadyExists, "read-only")
	wantCSICode(t, v.as(csiUse("block", csiRWO)).stage(ctx), codes.AlreadyExists, kind)
	wantCSICode(t, v.unstage(ctx), codes.FailedPrecondition, "still mounted")

	v.grow(t, 64<<20)
	e2e.Must(t, v.expand(ctx, "b"))
	grown := v.bytes(t, "a").GetTotal()
	if grown < empty.GetTotal()+56<<20 {
		t.Errorf("64 MiB more changed the file system from %d to %d bytes", empty.GetTotal(), grown)
	}
	clone := r.create(t, kind+"-clone", v.size+64<<20, csiUse("", csiRWO), v).on(t, g)
	clone.start(t)
	clone.verify(t, "file")
	if got := clone.bytes(t, "a").GetTotal(); got < grown+56<<20 || clone.health(t) != "" {
		t.Errorf("a clone with 64 MiB more has %d bytes, and its source %d; health %q", got, grown, clone.health(t))
	}
	// The secrets are in open-iscsi's records, and must be nowhere in the log.
	g.sh(t, `grep -rhs '^node.session.auth.password' /etc/iscsi/nodes /var/lib/iscsi | cut -d' ' -f3 >/run/secrets || true
		test -s /run/secrets; test -s /run/csi/log; test "$(grep -cFf /run/secrets /run/csi/log)" = 0`)
	e2e.Must(t, v.unpublish(ctx, "b"))
	clone.stop(t)
	v.stop(t)
}

// csiNodeChartTest runs the script of "helm test" on a volume, and on a directory of the node's own disk.
func csiNodeChartTest(t *testing.T, r *csiRig, g *csiGuest) {
	template, err := os.ReadFile("../../packaging/helm/ashlar-csi/templates/test.yaml")
	e2e.Must(t, err)
	_, script, _ := strings.Cut(string(template), "- |\n")
	script, _, _ = strings.Cut(script, "{{")
	e2e.Must(t, os.WriteFile(filepath.Join(r.dir, "chart-test"), []byte(script), 0o644))
	const pod = `mkdir -p /data; unshare --mount sh -ec 'mount --bind %s /data; sh -e /mnt/chart-test'`
	v := r.create(t, "chart", csiSizes["ext4"], csiUse("ext4", csiRWO), nil).on(t, g)
	g.sh(t, pod+"; /run/neighbour check", v.start(t))
	for _, dir := range []string{"/var/lib/kubelet", "/srv/neighbour"} {
		g.refuses(t, "kubeletDir", pod, dir)
	}
	v.stop(t)
}

func csiNodeBlock(t *testing.T, r *csiRig, g *csiGuest) {
	ctx := t.Context()
	v := r.create(t, "block", csiSizes["block"], csiUse("block", csiRWX), nil).on(t, g)
	path := v.start(t)
	e2e.Must(t, v.publish(ctx, "b", true))
	reader := v.target("b")
	for _, text := range []string{"first", "second"} {
		g.sh(t, "echo %s | dd of=%s bs=4k conv=sync oflag=direct status=none", text, path)
		if got := g.sh(t, "dd if=%s bs=4k count=1 iflag=direct status=none", reader); got != text {
			t.Errorf("the read-only device has %q, want %q", got, text)
		}
	}
	sum := v.deviceSum(t)
	for _, write := range []string{
		"dd if=/dev/urandom of=%s bs=4k count=1 oflag=direct", "dd if=/dev/urandom of=%s bs=4k count=1 conv=fsync", "blkdiscard -f %s",
		"blkdiscard -fz %s", "blockdev --setrw %[1]s; dd if=/dev/urandom of=%[1]s bs=4k count=1 oflag=direct",
	} {
		g.refuses(t, "Operation not", write, reader)
	}
	if v.deviceSum(t) != sum {
		t.Error("the volume was changed through its read-only device")
	}

	g.sh(t, "kill_driver; await_driver_exit") // the next process has to find the loop device
	g.startDriver(t)
	v.grow(t, 4<<20)
	e2e.Must(t, v.expand(ctx, "a"))
	if got, want := g.sh(t, "blockdev --getsize64 %s %s", path, reader), fmt.Sprintf("%d\n%[1]d", v.size); got != want {
		t.Errorf("sizes %q, want %q", got, want)
	}
	if got := v.bytes(t, "b").GetTotal(); got != v.size {
		t.Errorf("the statistics have %d bytes, want %d", got, v.size)
	}
	e2e.Must(t, v.unpublish(ctx, "a"))
	wantCSICode(t, v.unstage(ctx), codes.FailedPrecondition, reader)
	e2e.Must(t, v.unpublish(ctx, "b"))
	v.stop(t)
}

// csiNodeGuestDisk stages the disks of virtual machines with LVM, on a partition and on the whole disk. The node must not
// activate them, neither on the multipath device, nor on the loop devices of the kubelet and of a reader.
func csiNodeGuestDisk(t *testing.T, r *csiRig, g *csiGuest) {
	for _, start := range []int{2048, 0} {
		// An ordinary loop device shows that this node does activate volume groups.
		g.sh(t, `rm -f /run/disk; truncate -s 16M /run/disk; [ %d = 0 ] || echo %[1]d,,8e | sfdisk -q /run/disk
			loop=$(losetup -f --show -o $((%[1]d * 512)) /run/disk); lvm="--devices $loop"
			vgcreate $lvm -An guest $loop; lvcreate $lvm -An -an -Zn -L 4M -n root guest; udevadm settle; losetup -d $loop
			loop=$(losetup -f --show -o $((%[1]d * 512)) /run/disk)
			await test -e /dev/mapper/guest-root; udevadm settle; dmsetup remove guest-root; losetup -d $loop`, start)
		// LVM does not activate a group that it remembers as online.
		g.sh(t, "udevadm settle; rm -f /run/lvm/*/guest; grep -l vg:guest /run/lvm/pvs_online/* | xargs -r rm")
		v := r.create(t, fmt.Sprint("guest-", start), 16<<20, csiUse("block", csiRWX), nil).on(t, g)
		g.sh(t, "dd if=/run/disk of=%s bs=1M count=2 oflag=direct conv=nocreat,notrunc", v.start(t))
		v.stop(t)

		v = v.on(t, g)
		path := v.start(t)
		e2e.Must(t, v.publish(t.Context(), "b", true))
		mapped := g.sh(t, "loop=$(losetup -f --show %s); udevadm settle; dmsetup ls | /run/neighbour omit | cut -f1; losetup -d $loop", path)
		if mapped != "3"+v.id {
			t.Fatalf("with LVM at sector %d, the node has mapped:\n%s", start, mapped)
		}
		e2e.Must(t, v.unpublish(t.Context(), "b"))
		v.stop(t)
	}
}

// csiNodeTalos restarts iscsid and multipathd in a namespace without dmsetup. Volumes must still detach, also by force.
func csiNodeTalos(t *testing.T, r *csiRig, g *csiGuest) {
	g.sh(t, `iscsiadm -k 0; multipathd shutdown; stopped() { ! pgrep -x -r R,S,D 'iscsid|multipathd'; }; await stopped
		unshare --mount sh -ec 'mount --bind /dev/null /sbin/dmsetup; iscsid; multipathd'
		started() { multipathd show daemon | grep -qE 'idle|running'; }; await started`)
	csiNodeRebound(t, r, g)
}

// csiNodeContent asks for a file system on volumes that must not be formatted.
func csiNodeContent(t *testing.T, r *csiRig, g *csiGuest) {
	v := r.create(t, "content", 16<<20, csiUse("block", csiRWO), nil).on(t, g)
	for _, c := range []struct {
		prepare string
		use     *csi.VolumeCapability
	}{
		{"true %s", csiUse("ext4", csiROX)},
		{"true %s", csiUse("ext4", csiRWO, "ro")},
		{"mkfs.ext4 -q %s", csiUse("xfs", csiRWO)},
		{"wipefs -aq %[1]s; mkswap -q %[1]s", csiUse("ext4", csiRWO)},
	} {
		g.sh(t, c.prepare+"; sync", v.start(t))
		sum := v.deviceSum(t)
		e2e.Must(t, v.unpublish(t.Context(), "a"))
		e2e.Must(t, v.unstage(t.Context()))
		err := v.as(c.use).stage(t.Context())
		t.Log(err)
		wantCSICode(t, err, codes.FailedPrecondition, "")
		if got := v.health(t); got != "StageFailed" {
			t.Errorf("health %q", got)
		}
		g.sh(t, "rmdir %s", v.staging())
		g.checkClean(t)
		v.start(t)
		if v.deviceSum(t) != sum {
			t.Fatalf("the volume has changed after %q", c.prepare)
		}
	}
	v.stop(t)
}

// csiNodeReaders mounts clones ReadOnlyMany, one of them with a journal that needs recovery. Nothing may write to them.
func csiNodeReaders(t *testing.T, r *csiRig, g *csiGuest) {
	v := r.create(t, "written", csiSizes["ext4"], csiUse("ext4", csiRWO), nil).on(t, g)
	v.start(t)
	v.write(t, "file")
	dirty := r.create(t, "dirty", v.size, csiUse("", csiROX), v).on(t, g)
	v.stop(t)
	clean := r.create(t, "clean", v.size, csiUse("", csiROX), v).on(t, g)

	g.refuses(t, "Read-only file system", "touch %s/x", clean.start(t))
	clean.verify(t, "file")
	clean.stop(t)

	raw := dirty.as(csiUse("block", csiROX))
	raw.start(t)
	sum := raw.deviceSum(t)
	e2e.Must(t, raw.unpublish(t.Context(), "a"))
	e2e.Must(t, raw.unstage(t.Context()))
	wantCSICode(t, dirty.stage(t.Context()), codes.FailedPrecondition, "norecovery")
	dirty = dirty.as(csiUse("ext4", csiROX, "norecovery"))
	dirty.start(t)
	if dirty.deviceSum(t) != sum {
		t.Error("a reader has written to the volume")
	}
	dirty.stop(t)
}

// csiNodePaths loses a session, then a gateway, then both. Without a path, the volume can still be unstaged.
func csiNodePaths(t *testing.T, r *csiRig, g *csiGuest) {
	storage := func() string {
		reply, err := g.NodeGetStorageHealth(t.Context(), &csi.NodeGetStorageHealthRequest{})
		e2e.Must(t, err)
		return fmt.Sprint(reply.GetBackendHealth())
	}
	v := r.create(t, "paths", csiSizes["ext4"], csiUse("ext4", csiRWO), nil).on(t, g)
	v.start(t)
	const list = "ls /sys/class/iscsi_session | /run/neighbour omit"
	sessions := func() bool { return g.sh(t, "%s | wc -l", list) == "2" && v.health(t) == "" }
	e2e.Eventually(t, "two paths", sessions)
	g.sh(t, "iscsiadm -m session -r $(%s | head -1 | tr -dc 0-9) -u", list)
	e2e.Eventually(t, "the driver restores the session", sessions)
	if got := storage(); got != "[]" {
		t.Errorf("storage health: %s", got)
	}

	e2e.Must(t, r.cl.Kill("gateway-1"))
	v.awaitHealth(t, "PathsLost")
	if got := storage(); !strings.Contains(got, "STORAGE_DEGRADED") || !strings.Contains(got, r.cl.Portals[0]) {
		t.Errorf("storage health: %s", got)
	}
	v.write(t, "file")
	e2e.Must(t, r.cl.Kill("gateway-2"))
	v.awaitHealth(t, "NoPath")
	if got := storage(); !strings.Contains(got, "STORAGE_UNREACHABLE") {
		t.Errorf("storage health: %s", got)
	}
	v.bytes(t, "a")
	e2e.Must(t, v.unpublish(t.Context(), "a"))
	e2e.Must(t, v.unstage(t.Context()))
	wantCSICode(t, v.stage(t.Context()), codes.Unavailable, "")
	e2e.Must(t, r.cl.StartRole(t.Context(), "gateway-1"))
	e2e.Must(t, r.cl.StartRole(t.Context(), "gateway-2"))
	retryCSICall(t, "stage", v.stage)
	v.start(t)
	v.verify(t, "file")
	v.stop(t)
}

// csiNodeFailed shuts file systems down, as I/O errors would. The next pod gets a new mount.
func csiNodeFailed(t *testing.T, r *csiRig, g *csiGuest) {
	for kind, fail := range map[string]string{
		"ext4": "echo test >/sys/fs/ext4/$(basename $(map_of %[2]s))/trigger_fs_error",
		"xfs":  "xfs_io -xc shutdown %[1]s",
	} {
		use := csiUse(kind, csiRWO)
		if kind == "ext4" {
			use = csiUse(kind, csiRWO, "errors=remount-ro")
		}
		v := r.create(t, "failed-"+kind, csiSizes[kind], use, nil).on(t, g)
		path := v.start(t)
		v.write(t, "before")
		g.sh(t, fail, path, v.id)
		v.awaitHealth(t, "FileSystemFailed")
		wantCSICode(t, v.publish(t.Context(), "b", false), codes.FailedPrecondition, "delete the pods")
		e2e.Must(t, v.unpublish(t.Context(), "a"))
		e2e.Must(t, v.publish(t.Context(), "a", false))
		v.write(t, "after")
		v.verify(t, "before", "after")
		v.stop(t)
	}
}

// csiNodeRebound gives the node a new binding while writes of the old one wait for a path. They must fail, not land.
func csiNodeRebound(t *testing.T, r *csiRig, g *csiGuest) {
	old := r.create(t, "rebound", csiSizes["block"], csiUse("block", csiRWO), nil).on(t, g)
	path := old.start(t)
	sum := old.deviceSum(t)
	old.fence(t)
	g.sh(t, `(exec 4<>%s; touch /run/opened; dd if=/dev/urandom bs=4k count=1 conv=fsync >&4 || touch /run/refused) &
		await test -e /run/opened`, path)
	v := old.on(t, g)
	retryCSICall(t, "stage", v.stage)
	g.sh(t, "await test -e /run/refused")
	v.start(t)
	if v.deviceSum(t) != sum {
		t.Error("a write of the old binding has landed")
	}
	wantCSICode(t, old.stage(t.Context()), codes.FailedPrecondition, "out of date")
	v.stop(t)
}

// csiNodeLostKey deletes the state directory under a running pod, and follows the advice of the error message.
func csiNodeLostKey(t *testing.T, r *csiRig, g *csiGuest) {
	v := r.create(t, "key", csiSizes["ext4"], csiUse("ext4", csiRWO), nil).on(t, g)
	v.start(t)
	v.write(t, "before")
	id := g.id
	g.sh(t, "kill_driver; await_driver_exit; rm -r $state")
	g.startDriver(t)
	if g.id == id {
		t.Fatal("the node has kept its ID")
	}
	v.start(t)
	v.write(t, "after")
	v.awaitHealth(t, "RecordLost")
	e2e.Must(t, v.unpublish(t.Context(), "a"))
	e2e.Must(t, v.unstage(t.Context()))
	wantCSICode(t, v.stage(t.Context()), codes.FailedPrecondition, "VolumeAttachment")
	g.sh(t, "rmdir %s", v.staging())
	g.checkClean(t)
	v.fence(t)
	v = v.on(t, g)
	v.start(t)
	v.verify(t, "before", "after")
	v.stop(t)
}

// TestCSINodeReboot cuts the power of a node with four volumes. Afterwards its pods return, with and without a new
// NodeStageVolume and with a new binding, or the kubelet only cleans up.
func TestCSINodeReboot(t *testing.T) {
	r := newCSIRig(t, 1)
	r.startController(t)
	disk := filepath.Join(t.TempDir(), "root.qcow2")
	g := r.boot(t, "node-1", "--disk", disk)
	g.startDriver(t)
	start := func(name, kind string) *csiVolume {
		v := r.create(t, name, csiSizes[kind], csiUse(kind, csiRWO), nil).on(t, g)
		path := v.start(t)
		if kind == "block" {
			g.sh(t, "dd if=/dev/urandom of=%s bs=1M count=1 oflag=direct", path)
		} else {
			v.write(t, "file")
		}
		return v
	}
	block := start("block", "block")
	unstaged := start("unstaged", "xfs")
	rebound := start("rebound", "ext4")
	deleted := start("deleted", "block")
	sum := block.deviceSum(t)
	id := g.id
	// The root file system has no journal, so ext4 may flush the disk before its last directory blocks are written.
	g.sh(t, "sync -f /; sync /dev/vda")
	e2e.Must(t, syscall.Kill(g.qemu, syscall.SIGKILL))
	<-g.ended
	rebound.fence(t)

	g = r.boot(t, "node-1", "--disk", disk)
	g.startDriver(t)
	if g.id != id {
		t.Fatalf("the node's ID has changed from %s to %s", id, g.id)
	}
	block.node = g
	unstaged.node = g
	deleted.node = g
	g.sh(t, "test -f %s; test -d %s", deleted.target("a"), unstaged.target("a"))
	e2e.Must(t, unstaged.publish(t.Context(), "a", false))
	unstaged.verify(t, "file")
	rebound = rebound.on(t, g)
	rebound.start(t)
	rebound.verify(t, "file")
	if got := g.sh(t, "dd if=%s bs=1M iflag=direct status=none | md5sum", block.start(t)); !strings.HasPrefix(got, sum) {
		t.Errorf("the raw block volume has the checksum %s, want %s", got, sum)
	}
	for _, v := range []*csiVolume{deleted, block, unstaged, rebound} {
		v.stop(t)
	}
	g.checkClean(t)
}

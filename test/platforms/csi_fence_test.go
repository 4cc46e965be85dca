//go:build e2e

package platforms

import (
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestCSIFence stops a node while it writes to three volumes, and lets a second node take them over. When the first one
// continues, none of its writes may reach the two volumes that were unpublished from it: not with its old sessions, not with
// new logins, and not after it has got the volumes back. The third volume stays published to both, and must be overwritten,
// which shows that the test can fail.
func TestCSIFence(t *testing.T) {
	r := newCSIRig(t, 2)
	r.startController(t)
	one, two := r.boot(t, "node-1"), r.boot(t, "node-2")
	one.startDriver(t)
	two.startDriver(t)
	block := r.create(t, "block", 4<<20, csiUse("block", csiRWO), nil).on(t, one)
	files := r.create(t, "files", 32<<20, csiUse("ext4", csiRWO), nil).on(t, one)
	unfenced := r.create(t, "unfenced", 4<<20, csiUse("block", csiRWX), nil).on(t, one)
	startFenceWriters(t, block, files, unfenced)

	e2e.Must(t, syscall.Kill(one.qemu, syscall.SIGSTOP))
	resume := func() { e2e.Must(t, syscall.Kill(one.qemu, syscall.SIGCONT)) }
	t.Cleanup(resume)
	block.fence(t)
	files.fence(t)
	block2 := block.on(t, two)
	files2 := files.on(t, two)
	unfenced2 := unfenced.on(t, two)
	for _, v := range []*csiVolume{block2, unfenced2} {
		path := v.start(t)
		two.sh(t, "dd if=%s bs=1M iflag=direct status=none | grep -ac node-1", path)
		two.sh(t, "dd if=/dev/urandom of=%s bs=1M count=4 iflag=fullblock oflag=direct status=none", path)
	}
	files2.start(t)
	files2.verify(t, "first")
	files2.write(t, "second")
	two.sh(t, "echo node-2 >%s/busy; fsfreeze -f %[1]s", files2.target("a"))
	blockSum := block2.deviceSum(t)
	filesSum := files2.deviceSum(t)
	unfencedSum := unfenced2.deviceSum(t)

	resume()
	e2e.Eventually(t, "node 1 overwrites the volume that is not fenced", func() bool { return unfenced2.deviceSum(t) != unfencedSum })
	// The writers have to fail in the end, or their pods could never be deleted.
	one.sh(t, "await test -e /run/block.failed; await test -e /run/files.failed")
	block.awaitHealth(t, "NoPath")
	if block2.deviceSum(t) != blockSum || files2.deviceSum(t) != filesSum {
		t.Fatal("a write of node 1 has landed after the fence")
	}
	if got := block2.health(t) + files2.health(t); got != "" {
		t.Errorf("node 1 has disturbed the paths of node 2: %s", got)
	}

	// Node 1 gets the volumes back while it still has its old devices and mounts.
	two.sh(t, "fsfreeze -u %s", files2.target("a"))
	block2.stop(t)
	files2.stop(t)
	block = block.on(t, one)
	files = files.on(t, one)
	retryCSICall(t, "stage", block.stage)
	block.start(t)
	if block.deviceSum(t) != blockSum {
		t.Fatal("a write of node 1's old binding has landed under its new one")
	}
	one.sh(t, "(cd %s; touch /run/pod; while [ -e /run/pod ]; do pause; done) & await test -e /run/pod", files.target("a"))
	wantCSICode(t, files.publish(t.Context(), "b", false), codes.Unavailable, "delete the pod")
	one.refuses(t, "Not a directory", "touch %s/x", files.target("a"))
	one.sh(t, "rm /run/pod")
	e2e.Must(t, files.unpublish(t.Context(), "a"))
	retryCSICall(t, "stage", files.stage)
	files.start(t)
	files.verify(t, "first", "second")
	if got := one.sh(t, "head -c 100 %s/busy", files.target("a")); got != "node-2" {
		t.Errorf("the file that both nodes wrote has %q", got)
	}
	one.sh(t, "touch /run/stop; await test -e /run/unfenced.ended")
	for _, v := range []*csiVolume{block, files, unfenced, unfenced2} {
		v.stop(t)
	}
	one.checkClean(t)
	two.checkClean(t)
}

// startFenceWriters writes to the volumes in a loop: directly and through the page cache. /run/NAME.failed marks an error.
func startFenceWriters(t *testing.T, block, files, unfenced *csiVolume) {
	t.Helper()
	g := block.node
	g.sh(t, "yes node-1 | dd of=/run/data bs=1M count=4 iflag=fullblock status=none || test -s /run/data")
	for _, v := range []*csiVolume{block, files, unfenced} {
		path := v.start(t)
		if v == files {
			v.write(t, "first")
			path += "/busy"
		}
		g.sh(t, `(
			until [ -e /run/stop ]; do
				dd if=/run/data of=%[1]s bs=64k count=32 oflag=direct conv=notrunc status=none &
				dd if=/run/data of=%[1]s bs=64k count=32 seek=32 conv=notrunc,fsync status=none && wait $! || { touch /run/%[2]s.failed; break; }
				touch /run/%[2]s.written
			done
			wait
			touch /run/%[2]s.ended
		) &
		await test -e /run/%[2]s.written`, path, v.name)
	}
}

// deviceSum returns the checksum of the whole volume, read past the page cache.
func (v *csiVolume) deviceSum(t *testing.T) string {
	t.Helper()
	return strings.Fields(v.node.sh(t, `dd if="$(map_of %s)" bs=1M iflag=direct status=none | md5sum`, v.id))[0]
}

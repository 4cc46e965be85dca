//go:build e2e

package machines

import (
	"fmt"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// writeFiles keeps writing files in the guest, until one fails or /run/stop exists. /run/sums gets the checksum of each.
const writeFiles = `touch /run/sums
(
	until [ -e /run/stop ]; do
		head -c 128k /dev/urandom >/run/piece
		dd if=/run/piece of=/mnt/$((++n)) bs=64k conv=fsync status=none
		sha256sum /run/piece | sed "s|/run/piece|/mnt/$n|" >>/run/sums
		sleep 1
	done
	touch /run/stopped
) >/dev/ttyS0 2>&1 &`

// TestFaultTwoReplicasLinux cuts the power of each storage machine in turn, while it has the optimized path of Linux in the VM.
// The guest keeps writing to its mounted ext4, sanlock keeps its lease, and no watchdog resets it.
func TestFaultTwoReplicasLinux(t *testing.T) {
	testenv.Need(t, testenv.Root, "qemu-system-x86_64")
	c := newWitnessCluster(t, 0)
	w := c.witness
	h := e2e.BootLeaseHost(t, 1)
	w.run("ashlar target create linux --host host1=" + h.Initiator())
	device := func(name string) string {
		var v struct{ NAA string }
		w.run("ashlar volume create " + name + " --size 256M --chunk-size 1M --timeout 3m && ashlar target map linux " + name)
		w.runJSON("ashlar volume show "+name, &v)
		return "/dev/mapper/3" + v.NAA
	}
	leases, files := device("leases"), device("files")
	h.Connect()
	h.Shell("cat >attach.sh <<'END-OF-FILE'\n" + w.run("ashlar target script linux --system linux") + "\nEND-OF-FILE")
	h.Shell("(sh attach.sh && ln -s " + leases + " $volume) >/dev/ttyS0 2>&1 &")
	h.Await("test -L $volume")
	h.AwaitPaths(4)
	h.Shell("format " + e2e.SBDTimeouts + "; join 1 &")
	h.Shell("mkfs.ext4 -q " + files + "; mount -o errors=remount-ro " + files + " /mnt")
	h.Await("test -e /run/joined")
	h.Shell("keep &")
	h.Await("holds")
	holder := h.Shell("cat /run/holder")
	h.Shell(writeFiles)
	works := func() {
		for _, value := range []string{"renewed 1", "wc -l </run/sums"} {
			h.Await(fmt.Sprintf(`[ "$(%s)" -gt %s ]`, value, h.Shell(value)))
		}
		h.Shell("holds; grep -qx " + holder + " /run/holder")
	}

	order := c.storage[:]
	c.awaitUsualPlaces()
	if h.Shell("paths | grep -c '^"+c.storage[0].portal()+" 50' || true") == "0" {
		order = []*machine{c.storage[1], c.storage[0]}
	}
	for _, m := range order {
		h.Await("paths | grep '^" + m.portal() + " 50'")
		cutPower(m)
		h.AwaitSessions(1)
		works()
		m.boot()
		h.AwaitPaths(4)
		c.awaitUsualPlaces()
		works()
	}

	h.Shell("touch /run/stop")
	h.Await("test -e /run/stopped")
	h.Shell("umount /mnt; e2fsck -fn " + files + "; mount " + files + " /mnt; sha256sum --quiet -c /run/sums")
	h.Shell("if dmesg | grep -E 'Buffer I/O error|I/O error, dev dm-|EXT4-fs (error|warning)'; then exit 1; fi; /run/neighbour check")
	h.CheckLogs()
	t.Logf("the guest has written and verified %s files", h.Shell("wc -l </run/sums"))
}

//go:build e2e

package browser

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestConsoleTasks: on disks that share a file system, a move, a drain and a removal each come to an end, and the cluster starts
// again afterwards.
func TestConsoleTasks(t *testing.T) {
	b := newTab(t, cluster.Options{Chunkservers: 4})
	b.signInAsAdmin()
	stop := b.work(b.cl.Portals[0], b.cl.Target, hostName, light)
	b.open("/volume?name=demo")
	b.await(`/[1-9][\d.]*\s*MiB/.test(document.querySelector("main").innerText)`)
	stop()
	b.open("/move?name=demo", "The move will copy")
	b.press("Move to pool default", "Move started")
	b.admin("volume", "move", "demo", "--wait")

	b.open("/charts?kind=disk&id=4")
	b.press("Drain", "Drain started")
	b.await(`[...document.querySelectorAll("main .badge")].some((e) => e.textContent === "drained")`)
	b.open("/charts?kind=disk&id=3")
	b.press("Drain", "has nowhere to go")

	b.open("/charts?kind=disk&id=4")
	b.press("Remove", "moves to other disks")
	b.fill("Type", "4")
	b.press("Remove", "Now stop chunkserver 4")
	for range 2 { // first the disk is waiting for its daemon to stop, and then it is gone
		e2e.Must(t, b.cl.Stop())
		e2e.Must(t, b.cl.Restart(t.Context()))
		b.open("/disk-removal?id=4", "Disk 4 is no longer in the cluster")
		b.open("/events", "Disk 4 on dev left the cluster")
	}
	b.open("/", "3 of 3 up")
}

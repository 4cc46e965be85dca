//go:build e2e

package browser

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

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
	restart := func() (skipped bool) {
		e2e.Must(t, b.cl.Stop())
		e2e.Must(t, b.cl.Restart(t.Context()))
		out, err := os.ReadFile(filepath.Join(b.cl.Dir(), "dev.out"))
		e2e.Must(t, err)
		return strings.Contains(string(out), "chunkserver-4 is not started")
	}
	// Copysets keep a removed peer on record for a while. Right after a start, nothing shows that they do not need it.
	for end := time.Now().Add(3 * time.Minute); !restart(); time.Sleep(15 * time.Second) {
		if time.Now().After(end) {
			t.Fatal("the removed disk is still started")
		}
	}
	b.open("/disk-removal?id=4", "Disk 4 is no longer in the cluster")
	restart()
	b.open("/events", "Disk 4 on dev left the cluster")
	b.open("/", "3 of 3 up")
}

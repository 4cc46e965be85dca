//go:build e2e

package hosts

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestVMFullPool has another volume fill the pool, with large writes and then with small ones. A host with ext4 and XFS
// still mounts them, overwrites and deletes files, trims, and then writes new files.
func TestVMFullPool(t *testing.T) {
	const target, repliesLUN = "iqn.2026-11.dev.ashlar.test:full", 2
	cl := e2e.OnSmallDisks(t)
	e2e.Admin(t, cl, "target", "create", target)
	e2e.Admin(t, cl, "target", "allow", target, "--initiator", "*")
	for lun, name := range []string{"ext4", "xfs", "replies"} {
		e2e.Admin(t, cl, "volume", "create", name, "--size", "4GiB")
		e2e.Admin(t, cl, "target", "map", target, "--lun", fmt.Sprint(lun), "--volume", name)
	}
	replies := e2e.NewFiller(t, e2e.Client(e2e.Unit{Portal: cl.Portals[0], Target: target, LUN: repliesLUN}, "replies"))
	reply := func(word string) {
		s, lb := replies.Session()
		block := make([]byte, 4096)
		copy(block, word)
		e2e.Must(t, e2e.Retry(func() error { return s.Write(t.Context(), 0, lb, block) }))
	}
	reply("")
	f := e2e.NewFiller(t, e2e.DemoClient(cl, "fill", cl.Portals...))

	awaited := make(chan string, 8)
	go func() {
		defer close(awaited)
		out := guestWith(t, func(line string) {
			if word, ok := strings.CutPrefix(line, "await "); ok {
				awaited <- word
			}
		}, "full.sh", cl.Portals[0], target)
		t.Log(out)
	}()
	defer func() {
		for range awaited { // the guest must not outlive the test
		}
	}()
	for word := range awaited {
		switch word {
		case "full":
			if !f.Write(1 << 30 / e2e.PieceLen) {
				t.Fatal("1 GiB is written, and the disks are not full")
			}
			f.Refused(1)
			f.UseAllowance()
		case "still-full":
			e2e.AwaitProblem(t, cl, time.Minute, "is full")
		case "free":
			e2e.Eventually(t, "the disks have space", func() bool { return !strings.Contains(fmt.Sprint(e2e.Problems(t, cl)), "is full") })
		}
		reply(word)
	}
}

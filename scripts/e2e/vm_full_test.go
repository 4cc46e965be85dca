//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestVMFullPool has another volume fill the pool, with large writes and then with small ones. A host with ext4 and XFS
// still mounts them, overwrites and deletes files, trims, and then writes new files.
func TestVMFullPool(t *testing.T) {
	long(t)
	const target, repliesLUN = "iqn.2026-11.dev.ashlar.test:full", 2
	cl := onSmallDisks(t)
	admin(t, cl, "target", "create", target)
	admin(t, cl, "target", "allow", target, "--initiator", "*")
	for lun, name := range []string{"ext4", "xfs", "replies"} {
		admin(t, cl, "volume", "create", name, "--size", "4GiB")
		admin(t, cl, "target", "map", target, "--lun", fmt.Sprint(lun), "--volume", name)
	}
	replies := newFiller(t, client(unit{portal: cl.Portals[0], target: target, lun: repliesLUN}, "replies"))
	reply := func(word string) {
		s, lb := replies.session()
		block := make([]byte, 4096)
		copy(block, word)
		must(t, again(func() error { return s.Write(t.Context(), 0, lb, block) }))
	}
	reply("")
	f := newFiller(t, demo(cl, "fill", cl.Portals...))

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
			if !f.write(1 << 30 / pieceLen) {
				t.Fatal("1 GiB is written, and the disks are not full")
			}
			f.refused(1)
			f.useAllowance()
		case "still-full":
			awaitProblem(t, cl, time.Minute, "is full")
		case "free":
			eventually(t, "the disks have space", func() bool { return !strings.Contains(fmt.Sprint(problems(t, cl)), "is full") })
		}
		reply(word)
	}
}

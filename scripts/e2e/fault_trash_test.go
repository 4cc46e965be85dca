//go:build e2e

package e2e

import (
	"encoding/json"
	"testing"
	"time"
)

// deletedNames lists the deleted volumes that can come back.
func deletedNames(t *testing.T, list func(...string) string) (out []string) {
	t.Helper()
	var all []struct{ Name string }
	must(t, json.Unmarshal([]byte(list("volume", "list", "--deleted", "-o", "json")), &all))
	for _, v := range all {
		out = append(out, v.Name)
	}
	return out
}

// TestFaultTrash deletes a volume with data and brings it back: a host reads the same bytes from the same disk. Then it is deleted again, and makes
// room when the disks are full.
func TestFaultTrash(t *testing.T) {
	long(t)
	cl := onSmallDisks(t, "ASHLAR_TRASH_KEEP=24h")
	run := func(args ...string) string { return admin(t, cl, args...) }
	u := createUnit(t, cl, "128MiB")
	serial := func() string {
		var v struct{ NAA, Serial string }
		must(t, json.Unmarshal([]byte(run("volume", "show", u.volume, "-o", "json")), &v))
		return v.NAA + " " + v.Serial
	}
	before := serial()
	f := newFiller(t, client(u, "host"))
	if f.write(96 << 20 / pieceLen) {
		t.Fatal("writes were refused on disks that are not full")
	}
	f.c.Close()
	remove := func() {
		run("target", "unmap", u.target, "--lun", "0")
		run("volume", "delete", u.volume)
		if got := deletedNames(t, run); len(got) != 1 || got[0] != u.volume {
			t.Fatalf("deleted volumes: %v", got)
		}
	}
	remove()
	run("volume", "undelete", u.volume)
	if now := serial(); now != before {
		t.Errorf("the volume was %s, and came back as %s", before, now)
	}
	run("target", "map", u.target, "--lun", "0", "--volume", u.volume)
	again := newFiller(t, client(u, "host"))
	again.held, again.next = f.held, f.next
	again.verify("back from the trash")
	again.c.Close()

	remove()
	all := newFiller(t, demo(cl, "fill", cl.Portals...))
	all.write(1 << 30 / pieceLen)
	began := time.Now()
	for len(deletedNames(t, run)) > 0 {
		if time.Since(began) > roomMax {
			t.Fatalf("the disks are full, and the deleted volume stays: %q", problems(t, cl))
		}
		time.Sleep(100 * time.Millisecond)
	}
	// Each disk has all copysets. What it can hold is in use but for a third of the deleted volume.
	var disks []struct {
		Capacity int `json:"capacity_bytes"`
	}
	must(t, json.Unmarshal([]byte(run("chunkserver", "list", "-o", "json")), &disks))
	written := len(all.held)
	if more := (disks[0].Capacity-32<<20)/pieceLen - written; more > 0 {
		all.until(more, roomMax)
	}
	t.Logf("disks of %d MiB: %d MiB were written at once, %d MiB in all", disks[0].Capacity>>20, written*pieceLen>>20, len(all.held)*pieceLen>>20)
	all.verify("full")
}

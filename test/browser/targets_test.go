//go:build e2e

package browser

import (
	"strings"
	"time"
)

// targets changes a target that was created on the command line.
func targets(b *tab) {
	const iqn = "iqn.2026-12.com.example:esx"
	b.admin("target", "create", iqn)
	b.open("/hosts")
	b.press("Host groups", iqn)
	b.check("targets")
	b.press(iqn, "No volume is mapped")
	b.toggle("Set the credentials")
	b.fill("Initiator name", hostName)
	b.fill("CHAP user", "anna")
	b.fill("CHAP secret", "twelve bytes")
	b.press("Allow", "Host allowed", "anna")
	b.toggle("Set the credentials")
	b.fill("Initiator name", hostName)
	b.press("Allow", "Host allowed", "anna")
	b.toggle("Choose the LUN")
	b.fill("Volume to map", "demo")
	b.fill("LUN", "7")
	b.press("Map", "another writer would corrupt its data")
	b.fill("Volume to map", "aaa")
	b.press("Map", "Volume mapped", "read-write")
	b.check("target")
	if out := b.admin("target", "show", iqn); !strings.Contains(out, "aaa") || !strings.Contains(out, "anna") {
		b.t.Errorf("after the changes:\n%s", out)
	}
	b.press("Remove", "loses access to the volumes")
	b.fill("Type", hostName)
	b.press("Remove", "Host removed", "No host is allowed")
	b.press("Unmap aaa", "lose access to this volume immediately")
	b.fill("Type the volume name", "aaa")
	b.press("Unmap", "Volume unmapped", "No volume is mapped")
	b.press("Delete target", "This cannot be undone")
	b.fill("Type", iqn)
	b.press("Delete", "Target deleted")
}

// schedule changes the schedule of two volumes on the page of one, and renames that volume.
func schedule(b *tab) {
	for end := time.Now().Add(patience); !strings.Contains(b.admin("volume", "snapshot", "list", "aaa"), "auto-"); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatal("aaa has no scheduled snapshot")
		}
	}
	b.admin("volume", "create", "log", "--size", "32M")
	b.admin("volume", "snapshot", "schedule", "aaa,log", "--every", "60h", "--keep", "10")
	b.open("/volume?name=log", "naa.6")
	b.press("Schedule", "A change applies to aaa, log")
	b.await(`!document.querySelector("[name=at]").checkVisibility()`)
	b.fill("Latest snapshots", "0")
	b.press("Save schedule", "Enter how many snapshots to keep")
	b.fill("Every", "1")
	b.fill("Unit", "weeks")
	b.paste("Time of day", "03:30")
	b.fill("Latest snapshots", "1")
	b.press("Save schedule", "would delete snapshots", "type the volume name in the form") // those of aaa's first schedule
	b.check("schedule")
	b.fill("To delete snapshots", "log")
	b.press("Save schedule", "Schedule saved", "every week at 03:30 UTC")
	b.press("Schedule")
	b.press("Stop schedule", "Schedule stopped")
	b.await(`!document.body.innerText.includes("The schedule takes")`)
	b.press("Rename")
	b.fill("New name", "wal")
	b.press("Rename", "Volume renamed", "wal")
	b.open("/volume?name=aaa", "every week at 03:30 UTC")
}

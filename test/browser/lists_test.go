//go:build e2e

package browser

import (
	"fmt"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestLists works with more volumes than a page has.
func TestLists(t *testing.T) {
	if testing.Short() {
		t.Skip("part of the long suite")
	}
	b := newTab(t, cluster.Options{Chunkservers: 3, Gateways: 1, Env: []string{"ASHLAR_TRASH_KEEP=1h", "ASHLAR_LOG_BYTES=268435456"}})
	for i := range 103 {
		b.admin("volume", "create", fmt.Sprintf("vm-%03d", i), "--size", "32M")
	}
	b.admin("volume", "label", "vm-050", "team=ops")
	search := func(text string, texts ...string) {
		b.fill("Filter by name, label or NAA", text)
		b.press("Search", texts...)
	}

	b.open("/volume?name=vm-060")
	device := b.eval(`document.body.innerText.match(/\/dev\/disk\/by-id\/\S+/)[0]`)
	b.open("/volumes")
	b.toggle("Select vm-001")
	b.eval(`document.querySelector(".pages button").focus()`) // 200 presses of the tabulator away
	b.press("Next", "vm-102", "Also selected")
	b.toggle("Select vm-102")
	search("team=ops", "vm-050")
	b.toggle("Select vm-050")
	search(device, "vm-060")
	b.toggle("Select vm-060")
	b.check("volumes-also-selected")
	b.press("Delete selected", "Delete 4 volumes", "vm-001", "vm-050", "vm-060", "vm-102")

	// The confirmation is about the volumes, whatever their names become.
	b.admin("volume", "rename", "vm-001", "old")
	b.admin("volume", "rename", "vm-002", "vm-001")
	b.fill("Type", "delete 4 volumes")
	b.press("Delete", "Volumes moved to the trash", "old")
	b.admin("volume", "show", "vm-001")

	b.admin("volume", "create", "vm-050", "--size", "32M")
	search("team=ops", "vm-050")
	b.toggle("Select vm-050")
	search("vm-102", "Also selected")
	b.toggle("Select vm-102")
	b.check("trash-selected")
	b.press("Undelete selected", "Undelete 2 volumes")
	b.press("Undelete", "Restored 1 of 2 volumes: vm-102.", "Undelete 1 volume")
	b.check("undelete-volumes")
	b.fill("Name for vm-050", "vm-050-old")
	b.press("Undelete", "Volumes restored", "vm-050-old")

	b.open("/trash")
	b.press("Empty the trash", "delete 2 volumes")
	b.check("empty-trash")
	b.admin("volume", "delete", "vm-003")
	b.fill("Type", "delete 2 volumes")
	b.press("Delete", "the trash has changed", "vm-003")
	b.fill("Type", "delete 3 volumes")
	b.press("Delete", "The trash is empty")

	b.open("/volumes?find=huge")
	b.fill("Name", "huge")
	b.fill("Size", "900 TB")
	b.press("Create", "larger than the free space of its pool")

	b.admin("target", "create", "esx", "--host", "esx-1=iqn.2026-01.example.test:esx-1")
	b.open("/add-volumes?iqn=esx")
	b.toggle("vm-000")
	search("vm-01", "Also selected")
	b.toggle("Select all that are not mapped")
	b.check("add-volumes-also-selected")
	b.press("Add volumes", "Volumes added", "vm-000", "vm-019")
	b.press("esx-1", "Host esx-1", "vm-000", "vm-019")
	b.check("host-volumes")
}

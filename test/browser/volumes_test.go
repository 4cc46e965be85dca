//go:build e2e

package browser

// severalVolumes takes a snapshot of two volumes and deletes them, while the rows of the list move.
func severalVolumes(b *tab) {
	create := func(name string) { b.admin("volume", "create", name, "--size", "32M") }
	create("lot-2")
	create("lot-3")
	b.open("/volumes?find=lot-")
	b.toggle("Select lot-2")
	b.toggle("Select lot-3")
	create("lot-1")
	b.see("lot-1")
	b.check("volumes-selected")
	b.press("Snapshot selected", "Take a snapshot of 2 volumes", "lot-2", "lot-3")
	b.fill("Snapshot name", "together")
	b.check("snapshot-volumes")
	b.press("Take snapshot", "Snapshots created")
	b.open("/volume?name=lot-3", "together")

	b.admin("volume", "bind", "lot-1", "--no-chap", "--to", hostName)
	b.open("/volumes?find=lot-")
	b.toggle("Select all")
	b.press("Delete selected", "Delete 2 volumes", "lot-1: It is bound or mapped")
	b.check("delete-volumes")
	b.admin("volume", "bind", "lot-3", "--no-chap", "--to", hostName)
	b.fill("Type", "delete 2 volumes")
	b.press("Delete", "Deleted 1 of 2 volumes: lot-2.", "lot-3: It is bound or mapped")
	b.check("delete-volumes-in-part")

	b.admin("volume", "unbind", "--yes", "lot-1")
	b.admin("volume", "unbind", "--yes", "lot-3")
	b.open("/volumes?find=lot-")
	b.toggle("Select all")
	b.press("Delete selected")
	b.fill("Type", "delete 2 volumes")
	b.press("Delete", "Volumes moved to the trash", "lot-1", "lot-2", "lot-3")
	for _, name := range []string{"lot-1", "lot-2", "lot-3"} {
		b.admin("volume", "purge", name)
	}
}

// degradedVolumes shows volumes with too few replicas and a busy machine, to a visitor in another time zone.
func degradedVolumes(b *tab) {
	const since = "since 2026-12-28 19:23:11 GMT+5:30"
	b.inZone("Asia/Kolkata")
	defer b.inZone("UTC")
	f := b.fakeCluster("degraded-volumes.json")
	b.open("/volumes", "too few replicas", "one copy "+since)
	b.await(`document.querySelector("time").title === "2026-12-28 13:53:11 UTC"`)
	b.check("degraded-volumes")
	b.press("mail", "One copy "+since)
	b.check("degraded-volume")
	b.open("/machine?name=m1", "CPU (16 threads)", "93 %", "41 GiB")
	b.check("machine-load")

	b.open("/volumes", since)
	f.load("open.json")
	b.see("No volumes yet")
	f.load("degraded-volumes.json")
	b.see(since) // a refresh converts times too
}

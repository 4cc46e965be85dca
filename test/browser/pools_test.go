//go:build e2e

package browser

// pools creates, changes and deletes a pool. Deleting replicas needs the pool's name.
func pools(b *tab) {
	b.open("/pools", "default", "Usable free")
	b.toggle("Change or delete default")
	b.fill("Replicas", "1")
	b.press("Save default", "loses data permanently", "type the pool name")
	b.check("pools-refused")
	b.open("/pools")
	b.fill("Name", "cold")
	b.press("Create", "Pool created", "in 3 more zones")
	b.toggle("Change or delete cold")
	b.fill("Overcommit limit", "1.5")
	b.press("Save cold", "Pool changed", "(limit 1.5)")
	b.toggle("Change or delete cold")
	b.check("pools")
	b.fill("Type the pool name to confirm", "cold")
	b.press("Delete cold", "Pool deleted")
}

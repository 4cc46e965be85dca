//go:build e2e

package browser

// failingDisk follows an incident to the replacement of its disk. TestDiskReplacement in test/packages does so with real drives.
func failingDisk(b *tab) {
	const old, spare = "S3Z9NB0K20123", "S3Z9NB0K40123"
	f := b.fakeCluster("failing-disk.json")
	b.open("/disks", "wear 71 %, 44 °C", "17 media errors", "serial "+spare, "The drives of m3 are unknown")
	b.toggle("1 other device")
	b.see("It has partitions")
	b.check("disks")
	b.press("Add "+spare, "Format and add")
	b.check("add-disk")
	b.open("/machine?name=m2", "Free drives")
	b.check("machine-disks")
	b.press("Remove m2", "moves to other disks first")
	b.check("remove-disk")
	b.press("Cancel", "The drive has almost no spare blocks left", "Media errors 17")
	b.check("failing-disk")

	b.press("Replace disk m2", "leave it in")
	b.check("replace-disk")
	b.press("Choose "+spare, "It replaces disk 2")
	b.check("replace-disk-confirm")
	b.press("Format and replace", "Formatting /dev/nvme2n1")
	f.load("replaced-disk.json")
	b.see("The new disk is in service", "41 %", "Leave the drive in")
	b.check("disk-removal")
	f.load("removed-disk.json")
	b.see("pull the drive with the serial number " + old + " from m2")
	b.check("disk-removed")
}

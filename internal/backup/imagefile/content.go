package imagefile

// signatures mark the partition tables, file systems and volume managers with which a disk usually begins.
var signatures = []struct {
	at    int
	magic string
}{
	{510, "\x55\xaa"},             // MBR, also before a GPT; FAT, exFAT, NTFS and BitLocker
	{512, "EFI PART"},             // GPT
	{4096, "EFI PART"},            // GPT with blocks of 4096 bytes
	{1080, "\x53\xef"},            // ext2, ext3 and ext4
	{0, "XFSB"},                   // XFS
	{65600, "_BHRfS_M"},           // Btrfs
	{16408, "version"},            // ZFS: the first name in the label
	{3, "ReFS"},                   // ReFS
	{1024, "\x10\x20\xf5\xf2"},    // F2FS
	{1024, "\xe2\xe1\xf5\xe0"},    // EROFS
	{0, "hsqs"},                   // SquashFS
	{32769, "CD001"},              // ISO 9660
	{32769, "BEA01"},              // UDF
	{1024, "H+"},                  // HFS+
	{32, "NXSB"},                  // APFS
	{9564, "\x54\x19\x01\x00"},    // UFS1
	{66908, "\x19\x01\x54\x19"},   // UFS2
	{8192, "OCFSV2"},              // OCFS2 with blocks of 4096 bytes
	{65536, "\x01\x16\x19\x70"},   // GFS2
	{4086, "SWAPSPACE2"},          // Linux swap
	{0, "LUKS\xba\xbe"},           // LUKS
	{512, "LABELONE"},             // LVM
	{4096, "\xfc\x4e\x2b\xa9"},    // Linux RAID 1.2
	{0, "bluestore block device"}, // Ceph OSD
}

// looksLikeDisk reports whether the first bytes have one of the signatures.
func looksLikeDisk(head []byte) bool {
	for _, s := range signatures {
		if has(head, s.at, s.magic) {
			return true
		}
	}
	return false
}

// warnIfUnknown warns about a file that counts as a raw disk only because nothing else was recognized.
func (im *Image) warnIfUnknown() {
	if !looksLikeDisk(im.head) {
		im.o.Note("Warning: %s has neither a partition table nor a known file system, so it may not be a disk image. It is copied as it is. "+
			"If it is a raw disk, --format raw omits this warning", im.subject())
	}
}

package imagefile

import (
	"math"
	"math/bits"
)

// signatures mark the partition tables, file systems and volume managers with which a disk usually begins.
var signatures = []struct {
	at    int
	magic string
	name  string
	// size returns the bytes that the content takes of its disk, or 0 if its fields are implausible. It gets headBytes bytes,
	// and is nil if they do not state a size.
	size func(b []byte) uint64
}{
	{510, "\x55\xaa", "MBR", nil}, // also before a GPT, and in BitLocker
	{512, "EFI PART", "GPT", nil},
	{4096, "EFI PART", "GPT", nil},
	{1080, "\x53\xef", "ext file system", extSize},
	{0, "XFSB", "XFS", func(b []byte) uint64 { return blocks(be.Uint64(b[8:]), be.Uint32(b[4:])) }},
	{65600, "_BHRfS_M", "Btrfs", func(b []byte) uint64 { return le.Uint64(b[65745:]) }}, // of this device
	{3, "NTFS    ", "NTFS", func(b []byte) uint64 { return blocks(le.Uint64(b[40:]), uint32(le.Uint16(b[11:]))) }},
	{3, "EXFAT   ", "exFAT", func(b []byte) uint64 { return blocks(le.Uint64(b[72:]), 1<<b[108]) }},
	{54, "FAT1", "FAT", fatSize},
	{82, "FAT32   ", "FAT", fatSize},
	{16408, "version", "ZFS", nil}, // the first name in the label
	{3, "ReFS", "ReFS", nil},
	{1024, "\x10\x20\xf5\xf2", "F2FS", func(b []byte) uint64 { return blocks(le.Uint64(b[1060:]), 1<<le.Uint32(b[1040:])) }},
	{1024, "\xe2\xe1\xf5\xe0", "EROFS", func(b []byte) uint64 { return blocks(uint64(le.Uint32(b[1060:])), 1<<b[1036]) }},
	{0, "hsqs", "SquashFS", squashSize},
	{32769, "CD001", "ISO 9660 file system", isoSize},
	{32769, "BEA01", "UDF", nil},
	{1024, "H+", "HFS+", nil},
	{32, "NXSB", "APFS", func(b []byte) uint64 { return blocks(le.Uint64(b[40:]), le.Uint32(b[36:])) }},
	{9564, "\x54\x19\x01\x00", "UFS", func(b []byte) uint64 { return blocks(uint64(le.Uint32(b[8228:])), le.Uint32(b[8244:])) }},
	{66908, "\x19\x01\x54\x19", "UFS", func(b []byte) uint64 { return blocks(le.Uint64(b[66616:]), le.Uint32(b[65588:])) }},
	{8192, "OCFSV2", "OCFS2", func(b []byte) uint64 { return blocks(uint64(le.Uint32(b[8212:])), 1<<le.Uint32(b[8444:])) }},
	{65536, "\x01\x16\x19\x70", "GFS2", nil},
	{4086, "SWAPSPACE2", "swap area", func(b []byte) uint64 { return blocks(uint64(le.Uint32(b[1028:]))+1, 4096) }},
	{0, "LUKS\xba\xbe", "LUKS", nil},
	{512, "LABELONE", "LVM physical volume", func(b []byte) uint64 { return le.Uint64(b[576:]) }},
	{4096, "\xfc\x4e\x2b\xa9", "Linux RAID member", func(b []byte) uint64 { return blocks(le.Uint64(b[4224:])+le.Uint64(b[4232:]), sector) }},
	{0, "bluestore block device", "Ceph OSD", nil},
}

// blocks returns the bytes in some blocks, or 0 if no disk has them.
func blocks(count uint64, size uint32) uint64 {
	overflow, n := bits.Mul64(count, uint64(size))
	if overflow != 0 || size < sector || bits.OnesCount32(size) != 1 {
		return 0
	}
	return n
}

// extSize checks more fields than the others, because one in 65,536 disks with random data has the signature.
func extSize(b []byte) uint64 {
	const logBlockMax, revisionMax, has64Bits = 6, 1, 0x80
	super := b[1024:]
	count, logBlock := uint64(le.Uint32(super[4:])), le.Uint32(super[24:])
	if logBlock > logBlockMax || le.Uint32(super[76:]) > revisionMax {
		return 0
	}
	if le.Uint32(super[96:])&has64Bits != 0 {
		count |= uint64(le.Uint32(super[336:])) << 32
	}
	return blocks(count, 1024<<logBlock)
}

func fatSize(b []byte) uint64 {
	count := uint64(le.Uint16(b[19:]))
	if count == 0 {
		count = uint64(le.Uint32(b[32:]))
	}
	return blocks(count, uint32(le.Uint16(b[11:])))
}

func squashSize(b []byte) uint64 {
	if version := le.Uint16(b[28:]); version != 4 {
		return 0
	}
	return le.Uint64(b[40:])
}

func isoSize(b []byte) uint64 {
	const primary = 1
	descriptor := b[32768:]
	if descriptor[0] != primary {
		return 0
	}
	return blocks(uint64(le.Uint32(descriptor[80:])), uint32(le.Uint16(descriptor[128:])))
}

// contentEnd returns the file system or volume manager at the start of a disk, and the offset at which it ends, or 0.
func contentEnd(head []byte) (what string, end int64) {
	padded := make([]byte, headBytes)
	copy(padded, head)
	for _, s := range signatures {
		if s.size == nil || !has(head, s.at, s.magic) {
			continue
		}
		if size := s.size(padded); size <= math.MaxInt64 && int64(size) > end {
			what, end = "its "+s.name, int64(size)
		}
	}
	return what, end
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

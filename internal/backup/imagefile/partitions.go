package imagefile

import (
	"cmp"
	"fmt"
	"io"
	"slices"
)

// mbrTableAt is the offset of the first partition's entry in an MBR.
const mbrTableAt = 446

// BlockSize returns the sector size that the device or the image declares, unless that is 512 bytes, or else the one for which
// the GPT of the disk was made, or 0.
func (im *Image) BlockSize() int { return cmp.Or(im.sectorSize, gptBlock(im.head)) }

// gptBlock finds the GPT header, which is in block 1.
func gptBlock(head []byte) int {
	for _, block := range []int{sector, 4096} {
		if has(head, block, "EFI PART") {
			return block
		}
	}
	return 0
}

// madeForSmallSectors reports whether the content of a device with larger sectors was made for 512 bytes. A virtual machine
// usually sees that size, whatever the device has.
func madeForSmallSectors(device io.ReaderAt, sectorSize int64) bool {
	read := func(at int64) []byte {
		b := make([]byte, headBytes)
		_, _ = device.ReadAt(b, at) // zeroes are no evidence, and the import reports the error
		return b
	}
	head := read(0)
	switch {
	case gptBlock(head) != 0:
		return !has(head, int(sectorSize), "EFI PART")
	case partitionsEnd(head, sectorSize) > 0: // an MBR does not state its unit
		start := int64(le.Uint32(head[mbrTableAt+8:]))
		return looksLikeDisk(read(start*sector)) && !looksLikeDisk(read(start*sectorSize))
	case has(head, 0, "XFSB"):
		return be.Uint16(head[102:]) == sector
	case has(head, 3, "NTFS    "), has(head, 54, "FAT1"), has(head, 82, "FAT32   "):
		return le.Uint16(head[11:]) == sector
	}
	return has(head, 1080, "\x53\xef") && extSize(head) > 0 && 1024<<le.Uint32(head[1048:]) < sectorSize
}

// checkLength rejects a raw disk that is shorter than its partition table or file system says. A negative length means unknown.
func (im *Image) checkLength(length int64) error {
	what, end := "its last partition", partitionsEnd(im.head, int64(cmp.Or(im.sectorSize, sector)))
	if end == 0 {
		what, end = contentEnd(im.head)
	}
	if length < 0 || length >= end || im.o.Force {
		return nil
	}
	return fmt.Errorf("%s is truncated: it has %d bytes, but %s ends at byte %d: %s. To import it anyway, add --force", im.subject(), length, what, end, again)
}

// checkPipe rejects a pipe that has ended early and within a sector, as no disk does.
func (im *Image) checkPipe() error {
	unproven := im.piped && im.layers == 0 && im.file == nil && im.o.SHA256 == nil
	if !unproven || im.at%sector == 0 || uint64(im.at) >= im.o.VolumeSize || im.o.Force {
		return nil
	}
	return fmt.Errorf("%s is truncated: it has ended within a sector, after %d bytes: check the program that writes it. To import it anyway, add --force", im.Name, im.at)
}

// partitionsEnd returns the offset at which the last partition of a disk ends, or 0 without a valid partition table.
func partitionsEnd(head []byte, sectorSize int64) int64 {
	const mbrEntryBytes, mbrProtective = 16, 0xee
	if !has(head, sector-2, "\x55\xaa") {
		return 0
	}
	var end int64
	for e := range slices.Chunk(head[mbrTableAt:sector-2], mbrEntryBytes) {
		switch status, kind := e[0], e[4]; {
		case status&0x7f != 0: // the boot sector of a file system has the same signature
			return 0
		case kind == mbrProtective:
			return gptEnd(head)
		case kind != 0:
			end = max(end, (int64(le.Uint32(e[8:]))+int64(le.Uint32(e[12:])))*sectorSize)
		}
	}
	return end
}

// gptEnd is partitionsEnd for the entries of a GPT that are in head.
func gptEnd(head []byte) int64 {
	const headerBytes, entryMin, lbaMax = 92, 128, 1 << 48
	block := uint64(gptBlock(head))
	if block == 0 || uint64(len(head)) < block+headerBytes {
		return 0
	}
	h := head[block:]
	at := min(le.Uint64(h[72:]), lbaMax) * block
	entries := le.Uint32(h[80:])
	entryBytes := uint64(le.Uint32(h[84:]))
	var end uint64
	for ; entries > 0 && entryBytes >= entryMin && at+entryBytes <= uint64(len(head)); entries, at = entries-1, at+entryBytes {
		if used := le.Uint64(head[at:]) != 0; used {
			end = max(end, (min(le.Uint64(head[at+40:]), lbaMax)+1)*block)
		}
	}
	return int64(end)
}

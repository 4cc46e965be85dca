package imagefile

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"os"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// The two headers and the region table each have a CRC32C at offset 4.
	vhdxHeaderAt, vhdxHeaderBytes = 64 << 10, 4 << 10
	vhdxRegionTableBytes          = 64 << 10
	// vhdxLargeSector is the logical sector size that qemu-img does not support.
	vhdxLargeSector = 4096
	// vhdxUnmapped is the highest state of a block that has no data in the file.
	vhdxUnmapped = 3

	vhdxBlockMin, vhdxBlockMax, vhdxDiskMax = 1 << 20, 256 << 20, 64 << 40
)

// copyVHDX does the work of qemu-img for a VHDX image with large sectors: it writes the disk to a sparse temporary
// file, and makes that the innermost layer.
func (im *Image) copyVHDX(in *inspector) error {
	in.tables = 0 // they are read again
	v := readVHDX(in)
	v.check(in)
	out, err := im.temporary()
	if err != nil {
		return err
	}
	im.o.Note("%s is a VHDX image: converting it in %s (TMPDIR)", im.subject(), os.TempDir())
	for index, entry := range v.blocks(in) {
		if index*v.block >= v.disk {
			break
		}
		switch state := entry & vhdxStateMask; {
		case state == vhdxPresent:
			err = copyBlocks(out, index*v.block, in, entry&vhdxOffsetMask, part(index, v.block, v.disk))
			if err != nil {
				return writeError(err)
			}
			im.progress("converting %s: at %s of %s", im.Name, format.Size(index*v.block), format.Size(v.disk))
		case state > vhdxUnmapped:
			in.damaged("invalid state of a block")
		}
	}
	if in.err != nil {
		return fmt.Errorf("%s, a VHDX image, %w", im.subject(), in.err)
	}
	if err := out.Truncate(int64(v.disk)); err != nil {
		return writeError(err)
	}
	im.sectorSize = vhdxLargeSector
	return im.readConverted(out)
}

// copyBlocks copies whole blocks, except those of zeroes. It returns the errors of writes, and leaves those of reads in in.
func copyBlocks(out *os.File, to uint64, in *inspector, from, length uint64) error {
	for done := uint64(0); done < length && in.err == nil; done += copyBytes {
		b := in.read(from+done, min(copyBytes, length-done))
		for _, p := range nonZero(b, len(b), int64(to+done)) {
			if _, err := out.WriteAt(p.Data, p.Offset); err != nil {
				return err
			}
		}
	}
	return nil
}

// check makes the checks that qemu-img makes for other images.
func (v vhdx) check(in *inspector) {
	var current []byte
	for _, at := range []uint64{vhdxHeaderAt, 2 * vhdxHeaderAt} {
		h := in.read(at, vhdxHeaderBytes)
		if isIntactVHDX(h, "head") && (current == nil || le.Uint64(h[8:]) > le.Uint64(current[8:])) {
			current = h
		}
	}
	switch {
	case current == nil || le.Uint16(current[66:]) != 1 || !isIntactVHDX(in.read(vhdxRegionTableAt, vhdxRegionTableBytes), "regi"):
		in.damaged("invalid header or region table")
	case !bytes.Equal(current[48:64], make([]byte, 16)): // the tables may be outdated until the log is replayed
		in.fail(errors.New("is in use, or was not closed cleanly: shut its virtual machine down, or attach and detach it in Windows, and copy it again"))
	case v.block < vhdxBlockMin || v.block > vhdxBlockMax || v.block&(v.block-1) != 0 || v.disk == 0 || v.disk > vhdxDiskMax || v.disk%v.sector != 0:
		in.damaged("invalid size of the disk or its blocks")
	default:
		last := (v.disk - 1) / v.block
		if last+last/v.blocksPerBitmap() >= v.batBytes/8 {
			in.damaged("the block table is too short")
		}
	}
}

// isIntactVHDX checks the signature and the checksum of a header or a region table.
func isIntactVHDX(b []byte, signature string) bool {
	unsummed := bytes.Clone(b)
	clear(unsummed[4:8])
	return has(b, 0, signature) && crc32.Checksum(unsummed, crc32.MakeTable(crc32.Castagnoli)) == le.Uint32(b[4:])
}

package imagefile

import (
	"bytes"
	"regexp"
)

// A sparse VMDK extent has a header, a descriptor in text, a grain directory and grain tables. Numbers are little endian, and offsets
// are in sectors.
const (
	vmdkMagic = "KDMV"
	// vmdkDirectoryAtEnd as the offset of the grain directory means that the real offset is in a footer.
	vmdkDirectoryAtEnd = 1<<64 - 1
	// vmdkMarkers is the flag for grains that begin with their address (8 bytes) and their compressed length (4 bytes).
	vmdkMarkers = 1 << 17
	// vmdkDescriptorMax bounds the descriptor, and vmdkSectorsMax the offsets and sizes, in sectors.
	vmdkDescriptorMax, vmdkSectorsMax = 2048, 1 << 48
)

var (
	vmdkCreateType = regexp.MustCompile(`(?m)^\s*createType\s*=\s*"`)
	vmdkOneFile    = regexp.MustCompile(`(?mi)^\s*createType\s*=\s*"(monolithicSparse|streamOptimized)"`)
	vmdkExtent     = regexp.MustCompile(`(?m)^\s*(RW|RDONLY|NOACCESS)\s+\d`)
	vmdkParent     = regexp.MustCompile(`parentFileNameHint\s*=\s*"[^"]|(?m)^\s*parentCID\s*=\s*[fF]*[0-9a-eA-E]`)
)

func isVMDKDescriptor(head []byte) bool {
	return has(head, 0, "# Disk DescriptorFile") || isText(bytes.TrimRight(head, "\x00")) && vmdkCreateType.Match(head)
}

func inspectVMDK(in *inspector) {
	h := in.read(0, sector)
	// qemu-img treats an extent without a capacity as a descriptor, and opens the files that it names. An extent
	// without a descriptor is part of a split disk.
	descriptor := in.read(min(le.Uint64(h[28:]), vmdkSectorsMax)*sector, min(le.Uint64(h[36:]), vmdkDescriptorMax)*sector)
	descriptor, _, _ = bytes.Cut(descriptor, []byte{0})
	if le.Uint64(h[12:]) == 0 || !vmdkOneFile.Match(descriptor) || len(vmdkExtent.FindAll(descriptor, 2)) > 1 || vmdkParent.Match(descriptor) {
		in.fail(errOtherFile)
	}
	if in.err == nil && le.Uint64(h[56:]) == vmdkDirectoryAtEnd {
		// The file ends with a marker, the footer and the end-of-stream marker.
		h = in.read(uint64(max(in.size-2*sector, 0)), sector)
		if !has(h, 0, vmdkMagic) || le.Uint64(h[56:]) == vmdkDirectoryAtEnd {
			in.truncated("its footer")
		}
	}
	flags := le.Uint32(h[8:])
	capacity := le.Uint64(h[12:])
	grain := le.Uint64(h[20:])
	perTable := uint64(le.Uint32(h[44:]))
	directory := le.Uint64(h[56:])
	if grain == 0 || grain > 1<<21 || perTable == 0 || perTable > 512 || capacity > vmdkSectorsMax || directory > vmdkSectorsMax {
		in.damaged("invalid header")
		return
	}
	in.disk = capacity * sector
	var last uint64
	for i, d := range in.table(directory*sector, ceilDiv(capacity, grain*perTable), 4) {
		if le.Uint32(d) == 0 {
			continue
		}
		for j, g := range in.table(uint64(le.Uint32(d))*sector, perTable, 4) {
			at := uint64(le.Uint32(g)) * sector
			if at <= sector { // 0 is not allocated, and 1 is a grain of zeroes
				continue
			}
			last = max(last, at)
			if flags&vmdkMarkers == 0 {
				in.need(at, part(i*perTable+j, grain, capacity)*sector)
			}
		}
	}
	if flags&vmdkMarkers != 0 && last > 0 {
		in.need(last+12, uint64(le.Uint32(in.read(last+8, 4))))
	}
}

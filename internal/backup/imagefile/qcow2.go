package imagefile

import (
	"bytes"
	"compress/flate"
	"errors"
	"io"
	"math/bits"

	"github.com/klauspost/compress/zstd"
)

// The qcow2 format is described in docs/interop/qcow2.txt of QEMU. Numbers are big endian.
const (
	qcowMagic, qcowVersion1 = "QFI\xfb", "\x00\x00\x00\x01"

	// Incompatible features.
	qcowDirty, qcowDataFile, qcowZstd, qcowExtendedL2 = 1 << 0, 1 << 2, 1 << 3, 1 << 4

	// Parts of an L1 or L2 entry.
	qcowOffset, qcowCompressed, qcowZero = 0x00ff_ffff_ffff_fe00, 1 << 62, 1

	// qcowTailsMax bounds the compressed clusters that end in the last sector of the file. Each takes more than 4 bytes.
	qcowTailsMax = sector / 4
	// qcowWindowMax bounds the zstd window of a cluster, which has at most 2 MiB.
	qcowWindowMax = 8 << 20
)

func isQcow2(head []byte) bool { return has(head, 0, qcowMagic) && !has(head, 4, qcowVersion1) }

// inspectQcow2 follows the tables itself, because qemu-img check accepts a file whose last cluster is incomplete.
func inspectQcow2(in *inspector) {
	h := in.read(0, 80)
	version := be.Uint32(h[4:])
	backing := be.Uint64(h[8:])
	clusterBits := be.Uint32(h[20:])
	in.disk = be.Uint64(h[24:])
	encryption := be.Uint32(h[32:])
	l1Entries := uint64(be.Uint32(h[36:]))
	l1At := be.Uint64(h[40:])
	var features uint64
	if version >= 3 {
		features = be.Uint64(h[72:])
	}
	switch {
	case backing != 0 || features&qcowDataFile != 0:
		in.fail(errOtherFile)
	case encryption != 0:
		in.fail(errors.New("is encrypted: decrypt it first (qemu-img convert --object secret,id=key,file=PASSWORD-FILE " +
			"--image-opts file.filename=FILE,driver=qcow2,encrypt.key-secret=key -O raw disk.raw)"))
	case clusterBits < 9 || clusterBits > 21:
		in.damaged("invalid cluster size")
	}
	if in.err != nil {
		return
	}
	in.checkable = features&qcowDirty == 0 // the reference counts of a dirty image are stale, and not needed to read it
	cluster := uint64(1) << clusterBits
	entryBytes := uint64(8)
	if features&qcowExtendedL2 != 0 {
		entryBytes = 16
	}
	l2Entries := cluster / entryBytes
	tails := 0
	for i, l1 := range in.table(l1At, l1Entries, 8) {
		l2At := be.Uint64(l1) & qcowOffset
		if l2At == 0 {
			continue
		}
		for j, l2 := range in.table(l2At, l2Entries, entryBytes) {
			entry := be.Uint64(l2)
			length := part(i*l2Entries+j, cluster, in.disk)
			if entryBytes == 16 { // only up to the last allocated subcluster
				length = min(length, uint64(bits.Len32(be.Uint32(l2[12:])))*cluster/32)
			}
			switch {
			case entry&qcowCompressed != 0:
				at, stored := compressedRange(entry, clusterBits)
				if !in.inside(at, stored) {
					tails++
					needTail(in, at, stored, cluster, features&qcowZstd != 0)
				}
				if tails > qcowTailsMax {
					in.damaged("its compressed clusters overlap")
				}
			case entry&qcowOffset != 0 && entry&qcowZero == 0 && length > 0:
				in.need(entry&qcowOffset, length)
			}
		}
	}
}

// compressedRange returns the place of a compressed cluster. Its entry has the length only in sectors.
func compressedRange(entry uint64, clusterBits uint32) (at, length uint64) {
	offsetBits := 62 - (clusterBits - 8)
	at = entry & (1<<offsetBits - 1)
	sectors := entry>>offsetBits&(1<<(clusterBits-8)-1) + 1
	return at, sectors*sector - at%sector
}

// needTail checks a compressed cluster whose range exceeds the file, which may end within the last sector. The cluster
// has to decompress from the bytes that are there.
func needTail(in *inspector, at, length, cluster uint64, withZstd bool) {
	var err error
	var r io.Reader = bytes.NewReader(in.read(at, uint64(in.size)-min(at, uint64(in.size))))
	if withZstd {
		r, err = zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(qcowWindowMax))
	} else {
		r = flate.NewReader(r)
	}
	if err == nil {
		_, err = io.CopyN(io.Discard, r, int64(cluster))
	}
	if err != nil {
		in.need(at, length)
	}
}

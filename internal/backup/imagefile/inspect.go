package imagefile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"os"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

var be, le = binary.BigEndian, binary.LittleEndian

const (
	// tableMax bounds a table of an image, in bytes. qemu-img has limits of the same order.
	tableMax = 512 << 20
	// tablesMax bounds all tables together. A full qcow2 image of 64 TiB has half as much.
	tablesMax = 16 << 30
)

// errOtherFile rejects an image that refers to other files. An untrusted image could otherwise have any local file
// copied into the volume.
var errOtherFile = errors.New("needs another file, such as a backing file, a parent or an extent: " + trustedOnly)

// inspector walks the tables of an image. After the first error, which is kept in err, reads return zeroes.
type inspector struct {
	f        *os.File
	size     int64
	canceled func() error
	err      error
	// tables counts the bytes of tables that were read.
	tables uint64
	// disk is the size of the disk that the image declares, in bytes.
	disk uint64
	// checkable is set if the image must also pass qemu-img check.
	checkable bool
	// largeSectors is set for a VHDX image with sectors of 4096 bytes, which qemu-img cannot read.
	largeSectors bool
}

func (in *inspector) fail(err error) {
	if in.err == nil {
		in.err = err
	}
}

func (in *inspector) damaged(what string) { in.fail(fmt.Errorf("is damaged (%s): %s", what, again)) }

func (in *inspector) truncated(what string) {
	in.fail(fmt.Errorf("is truncated: it ends after %d bytes, without %s: %s", in.size, what, again))
}

// inside reports whether a range is in the file.
func (in *inspector) inside(at, length uint64) bool {
	return at <= uint64(in.size) && length <= uint64(in.size)-at
}

// need requires a range to be in the file.
func (in *inspector) need(at, length uint64) {
	if in.err == nil && !in.inside(at, length) {
		in.truncated(fmt.Sprintf("the %d bytes at offset %d", length, at))
	}
}

// read returns a range of the file. The caller bounds its length.
func (in *inspector) read(at, length uint64) []byte {
	b := make([]byte, length)
	in.fail(in.canceled())
	in.need(at, length)
	if in.err == nil {
		if _, err := in.f.ReadAt(b, int64(at)); err != nil {
			in.fail(fmt.Errorf("cannot be read: %w", err))
			clear(b)
		}
	}
	return b
}

// table yields the index and the bytes of each entry of a table, until the first error.
func (in *inspector) table(at, entries, entryBytes uint64) iter.Seq2[uint64, []byte] {
	const batch = 8192
	if entries > tableMax/entryBytes {
		in.damaged("a table is too large")
	}
	return func(yield func(uint64, []byte) bool) {
		var b []byte
		for i := range entries {
			if len(b) == 0 {
				b = in.read(at+i*entryBytes, min(batch, entries-i)*entryBytes)
				in.countTable(len(b))
			}
			if in.err != nil || !yield(i, b[:entryBytes]) {
				return
			}
			b = b[entryBytes:]
		}
	}
}

// countTable bounds the work of an inspection. The tables of an intact image do not overlap, and each takes at least a
// sector, so together they are no larger than the file.
func (in *inspector) countTable(length int) {
	in.tables += uint64(max(length, sector))
	switch {
	case in.tables > uint64(in.size):
		in.damaged("its tables overlap")
	case in.tables > tablesMax:
		in.fail(fmt.Errorf("has more than %s of tables: %s", format.Size(tablesMax), trustedOnly))
	}
}

// part returns how many bytes of a unit (a cluster, grain or block) are within a disk. The rest of the last one may be missing in the file.
func part(index, unit, disk uint64) uint64 { return min(unit, disk-min(disk, index*unit)) }

func ceilDiv(a, b uint64) uint64 { return a/b + min(a%b, 1) }

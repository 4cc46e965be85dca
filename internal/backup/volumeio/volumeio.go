// Package volumeio defines how bulk transfers read snapshots and fill volumes.
//
// Offsets and lengths are multiples of 4096. The last block of a volume is padded with zeroes. crcs has the CRC32C of
// each block, and the receiver of data verifies it. Implementations are safe for concurrent use.
package volumeio

import (
	"context"
	"errors"
)

// TransferMax is the most that one Read or Write moves, in bytes.
const TransferMax = 4 << 20

// ShareDefault is the percentage of the time in which transfers use the disks of a pool whose hosts are busy, unless an
// administrator has chosen another. Hosts continue in that time, so transfers get about half as much
// of their idle rate.
const ShareDefault = 60

// ShareMin is the lowest percentage that an administrator can choose.
const ShareMin = 10

// Range is a byte range of a volume. Data is true if the snapshot has blocks there, and Lost if these are lost.
type Range struct {
	Offset, Length int64
	Data, Lost     bool
}

// Snapshot is the content of a volume at one instant.
type Snapshot interface {
	// Size returns the size in bytes, which is a multiple of 512.
	Size() int64
	// Changes calls f, in order, for the ranges within the given one that may differ from another snapshot of the same
	// volume, older or newer. With a nil from, and beyond its size, these are the ranges that have data. The time
	// depends on the data, not on length.
	Changes(ctx context.Context, from Snapshot, offset, length int64, f func(Range) error) error
	// Read fills data and crcs. Blocks without data read as zeroes.
	Read(ctx context.Context, offset int64, data []byte, crcs []uint32) error
}

// Destination is a volume or an image that is being filled. A call that succeeds is durable in a volume.
type Destination interface {
	// Write writes data, which is borrowed until the call returns.
	Write(ctx context.Context, offset int64, data []byte, crcs []uint32) error
	// Zero makes a range of any length read as zeroes, and frees its blocks.
	Zero(ctx context.Context, offset, length int64) error
}

// The errors that a retry does not fix. Any other error is temporary.
var (
	ErrGone   = errors.New("the snapshot has been deleted")
	ErrLost   = errors.New("blocks were lost in a salvage")
	ErrFenced = errors.New("the permission to write has been revoked")
)

package blockstore

import (
	"errors"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
)

var (
	// ErrExists means that the copyset already exists.
	ErrExists = errors.New("blockstore: copyset already exists")
	// ErrNotFound means that there is no such copyset.
	ErrNotFound = errors.New("blockstore: no such copyset")
	// ErrRemoved means that the copyset was removed while it was in use.
	ErrRemoved = content.ErrRemoved
	// ErrNoVersion means that the volume has no such version.
	ErrNoVersion = content.ErrNoVersion
	// ErrLost means that a read, or a write of part of a block, needs a block that is inherited from a lost base. It is
	// the same on all replicas and cannot be repaired. Nothing was changed.
	ErrLost = errors.New("blockstore: the block was lost in a salvage")
)

// ImageError means that an image stream is damaged, truncated or for another copyset. Nothing was changed.
type ImageError = image.Error

// Errors of the internal packages.
var (
	// ErrImageClosed means that the image was closed, or that its copyset was removed from the index.
	ErrImageClosed = image.ErrClosed
	// ErrRange means that an offset, a length or a number of checksums is invalid. It is a bug in the caller; nothing
	// was changed.
	ErrRange = extent.ErrRange
	// ErrNoSpace means that free space would fall below the reserve, that the file system is full, or that the process
	// is out of file descriptors. Nothing was changed. Deletes, discards, checkpoints and reads return it only for the
	// last two reasons.
	ErrNoSpace = disk.ErrNoSpace
	// ErrClosed means that the store was closed.
	ErrClosed = disk.ErrClosed
)

// Error types of the internal packages.
type (
	// ChecksumError means that a block's bytes differ from those written, or cannot be read. Other blocks are not
	// affected, and the block can be repaired from another peer (Copyset.Repair).
	ChecksumError = extent.ChecksumError
	// LockedError means that another process, or another Store in this one, has the directory open.
	LockedError = disk.LockedError
	// ForeignError means that the directory belongs to another cluster or chunkserver. Nothing in it was modified.
	ForeignError = disk.ForeignError
	// VersionError means that the directory, or a value in it, has a format that this release does not support. Nothing
	// was modified.
	VersionError = extent.VersionError
	// CorruptError means that something other than block data is damaged or missing. The store cannot be opened, or the
	// affected part cannot be used, and the peers on this disk must be rebuilt.
	CorruptError = extent.CorruptError
	// IOError reports a failed operation on the data file or the index. The operation had no visible effect.
	IOError = disk.IOError
	// PoisonedError means that an earlier sync or index write failed. The content of the disk is then unknown, so the
	// store rejects all changes and the disk's peers must be rebuilt. Reads still work and are verified.
	PoisonedError = disk.PoisonedError
)

// Identity names the cluster and the chunkserver that own a directory.
type Identity = disk.Identity

package extent

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ErrRange means that an offset, a length or a number of checksums is invalid.
var ErrRange = errors.New("blockstore: invalid range")

// VersionError means that the directory, or a value in it, has a format that this release cannot read: it was written
// by a newer release, or by one whose format is no longer supported. Nothing was modified.
type VersionError struct {
	// What names the file or value.
	What        string
	Have, Knows uint32
}

func (e *VersionError) Error() string {
	if e.Have < e.Knows {
		return fmt.Sprintf("blockstore: %s has format %d from an earlier release, which this release (format %d) cannot read: run "+
			"the earlier release, or give the chunkserver an empty directory to rebuild its replicas from the others", e.What, e.Have, e.Knows)
	}
	return fmt.Sprintf("blockstore: %s has format %d, but this release supports only formats up to %d", e.What, e.Have, e.Knows)
}

// CorruptError means that something other than block data is damaged or missing. The store cannot be opened, or the
// affected part cannot be used, and the peers on this disk must be rebuilt.
type CorruptError struct {
	// What names the file or value and describes the damage.
	What string
	Err  error
}

func (e *CorruptError) Error() string {
	if e.Err == nil {
		return "blockstore: damaged: " + e.What
	}
	return fmt.Sprintf("blockstore: damaged: %s: %v", e.What, e.Err)
}
func (e *CorruptError) Unwrap() error { return e.Err }

// ChecksumError means that a block's bytes differ from those written, or cannot be read. Other blocks are not affected,
// and the block can be repaired from another peer (Copyset.Repair).
type ChecksumError struct {
	Copyset layout.CopysetID
	Chunk   layout.ChunkID
	// Block is the number of the block within the chunk.
	Block uint32
	// Version is a version of the volume that has the block, which the current content may share. It is 0 if the
	// current content was read.
	Version uint64
	// Err is the I/O error if the block could not be read, and otherwise nil.
	Err error
}

func (e *ChecksumError) Error() string {
	where := fmt.Sprintf("copyset %d chunk %v block %d", e.Copyset, e.Chunk, e.Block)
	if e.Version != 0 {
		where += fmt.Sprintf(" of version %d", e.Version)
	}
	if e.Err != nil {
		return fmt.Sprintf("blockstore: %s: %v", where, e.Err)
	}
	return fmt.Sprintf("blockstore: %s: checksum mismatch", where)
}
func (e *ChecksumError) Unwrap() error { return e.Err }

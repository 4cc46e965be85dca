package codec

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// CorruptError reports damage to the log that a crash cannot explain. If the damage may affect any copyset, Open
// returns it without modifying anything. Entries returns it, and Compact reports it, for a record that no longer reads
// back as written. The named copyset, or all copysets in the log, have lost state: their peers must not vote again
// under their ids.
type CorruptError struct {
	// Segment is the file name of the segment, without its directory.
	Segment string
	// Offset is the byte offset of the damage in the segment.
	Offset int64
	// Copyset is the group whose record is damaged, or 0 if that is unknown or the damage is not specific to one.
	Copyset layout.CopysetID
	// Reason describes the damage.
	Reason string
}

func (e *CorruptError) Error() string {
	if e.Copyset != 0 {
		return fmt.Sprintf("raftlog: corrupt: %s offset %d, copyset %d: %s", e.Segment, e.Offset, e.Copyset, e.Reason)
	}
	return fmt.Sprintf("raftlog: corrupt: %s offset %d: %s", e.Segment, e.Offset, e.Reason)
}

// ForeignError reports that a segment belongs to another log: the directory or the disk is not the expected one.
type ForeignError struct {
	// Segment is the file name of the segment.
	Segment string
	// Got is the identity in the file, Want the one in Options.
	Got, Want [16]byte
}

func (e *ForeignError) Error() string {
	return fmt.Sprintf("raftlog: %s belongs to log %x, not to log %x", e.Segment, e.Got, e.Want)
}

// VersionError reports that the log was written by a newer release. Open modifies nothing.
type VersionError struct {
	// Segment is the file name of the segment.
	Segment string
	// Got is the version found, Max the highest that this release reads.
	Got, Max uint32
	// What names the versioned item: "segment version", "batch flags", "record type" or "record flags".
	What string
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("raftlog: %s: %s %#x is newer than %#x, run a newer release", e.Segment, e.What, e.Got, e.Max)
}

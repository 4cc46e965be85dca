package raftlog

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// The limits of the format and of Options.
const (
	// MaxEntryBytes is the largest payload of one entry.
	MaxEntryBytes = codec.MaxEntryBytes
	// MaxBatchBytes is the most that one Append may write, including headers. A batch that exceeds the segment size
	// gets a larger segment.
	MaxBatchBytes = 1 << 30
	// EntryOverhead is the maximum space that an entry takes in a batch in addition to its data. UpdateOverhead is the
	// maximum that an update takes in addition to its entries.
	EntryOverhead  = codec.RecordHeader + codec.RecordAlign
	UpdateOverhead = 2 * (codec.RecordHeader + codec.StatePayload)
	// MinSegmentSize and MaxSegmentSize bound Options.SegmentSize.
	MinSegmentSize = 16 << 10
	MaxSegmentSize = 1 << 30
	// MaxSpares bounds Options.Spares.
	MaxSpares = 64
)

// Options configures a log.
type Options struct {
	// Identity is the UUID of the log, which is that of the chunkserver that owns the disk. Segments with another
	// identity are rejected. Required.
	Identity [16]byte
	// SegmentSize is the size of a segment file in bytes, rounded up to 4096. Zero: 64 MiB.
	SegmentSize int64
	// CacheBytes bounds the entries kept in memory, over all copysets, in bytes. Zero: 64 MiB. Negative: none.
	CacheBytes int64
	// Spares is the number of unused segment files to keep ready, because overwriting a used file is the fastest way to
	// append. Freed segments are kept up to five times this number. Open creates at least one spare, which is also the
	// reserve described at NoSpaceError. Zero: 4.
	Spares int
}

// DefaultOptions returns the options with every zero field but Identity set to its default.
func DefaultOptions() Options {
	return Options{SegmentSize: 64 << 20, CacheBytes: 64 << 20, Spares: 4}
}

// withDefaults fills the zero fields.
func (o Options) withDefaults() Options {
	d := DefaultOptions()
	if o.SegmentSize == 0 {
		o.SegmentSize = d.SegmentSize
	}
	if o.CacheBytes == 0 {
		o.CacheBytes = d.CacheBytes
	}
	if o.Spares == 0 {
		o.Spares = d.Spares
	}
	o.SegmentSize = (o.SegmentSize + codec.HeaderBlock - 1) &^ (codec.HeaderBlock - 1)
	return o
}

// Validate returns an error for the first option that is out of range.
func (o Options) Validate() error {
	o = o.withDefaults()
	switch {
	case o.Identity == [16]byte{}:
		return errors.New("raftlog: Options.Identity is not set")
	case o.SegmentSize < MinSegmentSize || o.SegmentSize > MaxSegmentSize:
		return fmt.Errorf("raftlog: Options.SegmentSize %d is not in [%d, %d]", o.SegmentSize, MinSegmentSize, MaxSegmentSize)
	case o.Spares < 1 || o.Spares > MaxSpares:
		return fmt.Errorf("raftlog: Options.Spares %d is not in [1, %d]", o.Spares, MaxSpares)
	}
	return nil
}

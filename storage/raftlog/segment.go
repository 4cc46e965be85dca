package raftlog

import (
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// segment is one file of the log. All fields except the counters are immutable.
type segment struct {
	number uint64
	size   int64
	seed   uint32
	file   vfs.File

	// records and bytes count the live records in the segment. Only the log writer changes them.
	records, bytes atomic.Int64
	// readers counts the reads in progress. It increases only while an entry in the segment is live.
	readers atomic.Int64
}

func (s *segment) name() string { return segmentName(s.number) }

// hold adds one live record to the counters, and drop removes one.
func (s *segment) hold(size int) { s.records.Add(1); s.bytes.Add(int64(size)) }
func (s *segment) drop(size int) { s.records.Add(-1); s.bytes.Add(-int64(size)) }

func segmentName(number uint64) string { return numberedName(number, segmentSuffix) }

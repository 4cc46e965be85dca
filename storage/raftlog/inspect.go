package raftlog

import (
	"errors"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Inspected is the content of a log.
type Inspected struct {
	// Segments is the number of segments that recovery needs. All their records were verified.
	Segments int
	// Damaged lists the damaged records and headers, like Log.Damaged.
	Damaged []*CorruptError
	// Groups are the logs of the copysets, in no particular order.
	Groups []InspectedGroup
}

// InspectedGroup is the log of one copyset.
type InspectedGroup struct {
	Copyset layout.CopysetID
	// Behind is the truncation point: the entries start after it. Last is the index of the last entry, or Behind if
	// there is none.
	Behind, Last uint64
	// Commit is the commit index of the last hard state.
	Commit uint64
	// Side lists the sideloaded entries in ascending order.
	Side []InspectedSide
}

// InspectedSide locates the tail of a sideloaded entry.
type InspectedSide struct {
	Index   uint64
	Extents []Extent
	// Bytes is the length of the tail, CRC its CRC32C.
	Bytes int
	CRC   uint32
}

// Inspect reads the log in dir like Open: it verifies every record and the chain of batches and segments. It changes
// nothing and takes no lock, so no process may have the log open. It returns the errors of Open, or ErrNoLog.
func Inspect(fs vfs.FS, dir string, identity [16]byte) (in *Inspected, err error) {
	l := newLog(fs, dir, Options{Identity: identity}.withDefaults())
	defer func() { err = errors.Join(err, l.release()) }()
	d, err := l.list()
	if err != nil {
		return nil, err
	}
	if len(d.segments) == 0 {
		return nil, ErrNoLog
	}
	r := newRecovery(l)
	if err := r.run(d.segments); err != nil {
		return nil, err
	}
	in = &Inspected{Segments: len(l.segments()), Damaged: l.damaged}
	for id, g := range l.mu.groups {
		x := InspectedGroup{Copyset: id, Behind: g.mu.trunc, Last: g.lastLocked(), Commit: g.HardState().GetCommit()}
		for i := range g.mu.slots {
			if s := &g.mu.slots[i]; s.side != nil {
				x.Side = append(x.Side, InspectedSide{
					Index: g.mu.trunc + 1 + uint64(i), Extents: s.side.Extents, Bytes: s.side.Bytes, CRC: s.side.CRC,
				})
			}
		}
		in.Groups = append(in.Groups, x)
	}
	return in, nil
}

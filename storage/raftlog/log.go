package raftlog

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// Log is the write-ahead log of one disk. It is safe for concurrent use; Append, Compact and Close are serialized. It
// starts no goroutines.
type Log struct {
	// w is held by the log writer: Append, Compact and Close. It guards the fields of writer, those below, and every Group.stage.
	w sync.Mutex
	writer

	closed  bool
	scratch []byte // the payload of a sideloaded entry's record
	steps   []step // the updates in progress
	fresh   map[layout.CopysetID]*Group
	round   uint64 // counts Appends, to detect a stale Group.stage
	cache   cache
	side    Sidecar        // nil: none
	tails   []droppedTails // ascending by seq

	// sideLoad is side, for readers.
	sideLoad atomic.Pointer[Sidecar]
	loads    sideloads

	// damaged is the result of Damaged. Only Open changes it.
	damaged []*CorruptError

	// summaryDue is set if the last summary is outdated.
	summaryDue atomic.Bool

	// written is a counter for Usage.
	written atomic.Uint64

	mu struct {
		sync.RWMutex
		groups map[layout.CopysetID]*Group
	}
}

// Damaged returns the damaged records, headers and gaps that Open found, at most 1000. A damaged entry cannot be read back,
// if it is still needed. If the payload of a copyset's last state is damaged, its log is lost and it has no Group.
func (l *Log) Damaged() []*CorruptError { return l.damaged }

// Group returns the log of one copyset.
func (l *Log) Group(id layout.CopysetID) (*Group, bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	g, ok := l.mu.groups[id]
	return g, ok
}

// Copysets returns the copysets in the log, ascending.
func (l *Log) Copysets() []layout.CopysetID {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Sorted(maps.Keys(l.mu.groups))
}

// groups returns all groups, sorted by copyset.
func (l *Log) groups() []*Group {
	l.mu.RLock()
	defer l.mu.RUnlock()
	gs := make([]*Group, 0, len(l.mu.groups))
	for _, g := range l.mu.groups {
		gs = append(gs, g)
	}
	slices.SortFunc(gs, func(a, b *Group) int {
		if a.id < b.id {
			return -1
		}
		return 1
	})
	return gs
}

// Usage is the state of a log.
type Usage struct {
	// Bytes is the disk space of all segments and spares.
	Bytes int64
	// LiveBytes is the size of the records that are still needed.
	LiveBytes int64
	// Segments is the number of segments in use, and Spares the number of unused files.
	Segments, Spares int
	// Newest is the number of the active segment.
	Newest uint64
	// Written is the number of entries appended since Open.
	Written uint64
}

// Length returns the number of segments.
func (l *Log) Length() int {
	l.kept.RLock()
	defer l.kept.RUnlock()
	return len(l.kept.segments)
}

// NeedsSpare reports whether PrepareSpare is worth its writes: only the reserve is left, or the log has no more than
// Options.Spares files in all. A log whose segments are freed in time thus keeps reusing its first files.
func (l *Log) NeedsSpare() bool {
	spares, _ := l.pool.count()
	return spares <= 1 || spares+l.Length() <= l.opts.Spares
}

// Syncs returns the number of syncs since Open.
func (l *Log) Syncs() uint64 { return l.syncs.Load() }

// Position returns the seq of the last durable batch, or 0 if there is none. It never decreases, even across a crash,
// so an older copy of the directory has a lower position if anything was written since.
func (l *Log) Position() uint64 { return l.position.Load() }

// BatchBytes returns the size of the largest batch that fits in a segment of Options.SegmentSize. A larger batch may
// not fit on a full disk, however much of the log is freed.
func (l *Log) BatchBytes() int {
	return int(l.opts.SegmentSize) - codec.HeaderBlock - codec.BatchHeader - sealBytes
}

// Bytes returns Usage.Bytes without the cost of Usage.
func (l *Log) Bytes() (n int64) {
	for _, s := range l.segments() {
		n += s.size
	}
	_, spare := l.pool.count()
	return n + spare
}

// Usage reports the state of the log.
func (l *Log) Usage() Usage {
	var u Usage
	segs := l.segments()
	u.Bytes = l.Bytes()
	for _, s := range segs {
		u.LiveBytes += s.bytes.Load()
	}
	u.Segments = len(segs)
	if len(segs) > 0 {
		u.Newest = segs[len(segs)-1].number
	}
	u.Spares, _ = l.pool.count()
	u.Written = l.written.Load()
	return u
}

// Close syncs any unsynced batches, closes the files and unlocks the directory. No PrepareSpare may be in progress.
// Afterwards, reads of uncached entries fail. If the log has failed, Close also returns that error.
func (l *Log) Close() error {
	l.w.Lock()
	defer l.w.Unlock()
	if l.closed {
		return ErrClosed
	}
	l.closed = true
	l.done.Store(true)
	err := l.seal()
	return errors.Join(err, l.release())
}

package raftlog

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// Log is the log of one disk. All methods may be called from any goroutine at any time; Append, Compact and Close wait for each other. It
// has no goroutines of its own.
type Log struct {
	// w is held by the log writer: Append, Compact and Close. It guards the fields of writer, those below, and every Group.stage.
	w sync.Mutex
	writer

	closed  bool
	scratch []byte // the payload of a sideloaded entry's record
	steps   []step // the updates under way
	fresh   map[layout.CopysetID]*Group
	round   uint64 // counts Appends, to tell whether a Group.stage is of this one
	cache   cache
	side    Sidecar        // nil: none
	tails   []droppedTails // ascending by seq

	// sideLoad is side, for readers.
	sideLoad atomic.Pointer[Sidecar]
	loads    sideloads

	// damaged is the result of Damaged. Only Open changes it.
	damaged []*CorruptError

	// written is a counter for Usage.
	written atomic.Uint64

	mu struct {
		sync.RWMutex
		groups map[layout.CopysetID]*Group
	}
}

// Damaged returns the damaged records and headers that Open has found, at most 1000. Such an entry does not read back, if it is still
// needed. The payload of the last state of a copyset takes its log with it: there is no Group.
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
	ids := make([]layout.CopysetID, 0, len(l.mu.groups))
	for id := range l.mu.groups {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// groups returns all groups, by copyset.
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
	// Bytes is the disk space of all segments, spares among them.
	Bytes int64
	// LiveBytes is how much of that is records still needed.
	LiveBytes int64
	// Segments is the number of segments in use, Spares that of the unused files.
	Segments, Spares int
	// Oldest is the number of the oldest segment, Newest that of the one being written.
	Oldest, Newest uint64
	// Pinning are the copysets with entries in the oldest segment, ascending; empty if there is just one segment.
	Pinning []layout.CopysetID
	// Entries is the number of entries in all logs; CachedEntries and CachedBytes are those held in memory.
	Entries, CachedEntries int
	CachedBytes            int64
	// Syncs is how often the log was synced since Open, Written how many entries it took.
	Syncs, Written uint64
	// Failed is the *FailedError that poisoned the log, or nil.
	Failed error
}

// Length returns how many segments there are, Syncs how many syncs there were, Bytes the disk space. Unlike Usage they cost
// little, however many groups there are.
func (l *Log) Length() int { return len(l.segments()) }

// Syncs is that of Usage, as Length is.
func (l *Log) Syncs() uint64 { return l.syncs.Load() }

// Position returns how far the log has come: the seq of its last durable batch, 0 when there is none. It only rises, also over
// a crash, and it is lower in an earlier copy of the directory if anything was written since.
func (l *Log) Position() uint64 { return l.position.Load() }

// BatchBytes returns the size of the largest batch that fits in a segment of Options.SegmentSize. A full disk may have no room for a
// larger one, however much of the log is freed.
func (l *Log) BatchBytes() int {
	return int(l.opts.SegmentSize) - codec.HeaderBlock - codec.BatchHeader - sealBytes
}

// Bytes is that of Usage, as Length is.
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
		u.Oldest, u.Newest = segs[0].number, segs[len(segs)-1].number
	}
	u.Spares, _ = l.pool.count()
	for _, g := range l.groups() {
		n, pins := g.usage(segs[0])
		u.Entries += n
		if pins && len(segs) > 1 {
			u.Pinning = append(u.Pinning, g.id)
		}
	}
	u.CachedEntries, u.CachedBytes = int(l.cache.count.Load()), l.cache.bytes.Load()
	u.Syncs, u.Written = l.syncs.Load(), l.written.Load()
	if f := l.failed.Load(); f != nil {
		u.Failed = f
	}
	return u
}

// usage returns the number of entries and whether one of them lies in the oldest segment.
func (g *Group) usage(oldest *segment) (entries int, pins bool) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for i := range g.mu.slots {
		s := &g.mu.slots[i]
		if s.seg == oldest {
			return len(g.mu.slots), true
		}
		if !s.moved() {
			break
		}
	}
	return len(g.mu.slots), false
}

// Close syncs the batches that Append left unsynced, closes the files and releases the directory. Reads of entries that are not in memory
// fail afterwards, and no PrepareSpare may be under way. The error of a failed log is returned too.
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

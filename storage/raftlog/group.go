package raftlog

import (
	"errors"
	iofs "io/fs"
	"math"
	"math/bits"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Group is the log of one copyset. Its methods have the semantics and errors of raft.Storage; the caller adds the
// configuration and the snapshot, which a Storage also needs. All methods may be called concurrently with each other
// and with Append. They return the state that was durable (or only written, see Update.MustSync) when the last Append
// returned nil, even after the log has failed.
type Group struct {
	id  layout.CopysetID
	log *Log

	mu struct {
		sync.RWMutex
		removed bool
		groupState
		// slots[i] is entry trunc+1+i.
		slots []slot
		// cut is the number of truncated slots at the front of the backing array of slots.
		cut int
	}

	// retained is the value of Retain, and checkpointed that of Checkpointed.
	retained     atomic.Bool
	checkpointed atomic.Uint64

	// stage is the group's state after the Append in progress. Only the log writer uses it.
	stage stage
}

// groupState is the content of a state record.
type groupState struct {
	hs               codec.HardState
	trunc, truncTerm uint64
	// home is the segment of the last state record, nil before the first.
	home *segment
}

// slot is the location of one entry.
type slot struct {
	term uint64
	seg  *segment
	// entry is the entry if it is in the cache.
	entry *raftpb.Entry
	off   uint32
	// size is the length of the record's payload, combined with movedBit.
	size uint32
	// side locates the tail of a sideloaded entry. It is nil for other entries.
	side *codec.Tail
	// end is the total length of the data of the group's entries up to this one, from an arbitrary origin.
	end int64
}

// movedBit in slot.size marks an entry that Compact has rewritten.
const movedBit = 1 << 31

func (s *slot) length() int { return int(s.size &^ movedBit) }

// full returns the length of the entry's data.
func (s *slot) full() int {
	if s.side != nil {
		return s.side.Size
	}
	return s.length()
}
func (s *slot) moved() bool { return s.size&movedBit != 0 }
func (s *slot) bytes() int  { return codec.RecordSize(s.length()) }

// wireSize returns the length of the entry's protobuf encoding, which raft's size limits refer to.
func (s *slot) wireSize(index uint64) uint64 {
	const typeField = 2
	n := 1 + varintSize(s.term) + 1 + varintSize(index) + typeField
	if l := s.full(); l > 0 {
		n += 1 + varintSize(uint64(l)) + l
	}
	return uint64(n)
}

func varintSize(v uint64) int { return (bits.Len64(v|1) + 6) / 7 }

// HardState returns a copy of the last hard state, nil if none was ever set.
func (g *Group) HardState() *raftpb.HardState {
	g.mu.RLock()
	hs := g.mu.hs
	g.mu.RUnlock()
	if hs == (codec.HardState{}) {
		return nil
	}
	return &raftpb.HardState{Term: &hs.Term, Vote: &hs.Vote, Commit: &hs.Commit}
}

// FirstIndex returns the index of the first entry, one above the truncation point.
func (g *Group) FirstIndex() (uint64, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.mu.removed {
		return 0, ErrNoGroup
	}
	return g.mu.trunc + 1, nil
}

// LastIndex returns the index of the last entry, or the truncation point if there is none.
func (g *Group) LastIndex() (uint64, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.mu.removed {
		return 0, ErrNoGroup
	}
	return g.lastLocked(), nil
}

func (g *Group) lastLocked() uint64 { return g.mu.trunc + uint64(len(g.mu.slots)) }

// BytesAfter returns the total length of the data of the entries after index, including sideloaded tails. Truncated
// entries do not count. It takes constant time.
func (g *Group) BytesAfter(index uint64) int64 {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if len(g.mu.slots) == 0 || index >= g.lastLocked() {
		return 0
	}
	next := &g.mu.slots[max(index, g.mu.trunc)-g.mu.trunc]
	return g.endLocked() - next.end + int64(next.full())
}

// endLocked returns slot.end of the last entry, or 0 if there is none.
func (g *Group) endLocked() int64 {
	if len(g.mu.slots) == 0 {
		return 0
	}
	return g.mu.slots[len(g.mu.slots)-1].end
}

// Term returns the term of entry i. It returns raft.ErrCompacted below FirstIndex()-1 and raft.ErrUnavailable above
// LastIndex().
func (g *Group) Term(i uint64) (uint64, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	switch {
	case g.mu.removed:
		return 0, ErrNoGroup
	case i < g.mu.trunc:
		return 0, raft.ErrCompacted
	case i == g.mu.trunc:
		return g.mu.truncTerm, nil
	case i > g.lastLocked():
		return 0, raft.ErrUnavailable
	}
	return g.mu.slots[i-g.mu.trunc-1].term, nil
}

// Entries returns the entries in [lo, hi) whose protobuf encodings fit in maxSize bytes, but at least one. The caller
// owns the slice; the entries are shared and must not be modified. It returns raft.ErrCompacted, raft.ErrUnavailable,
// ErrNoGroup, *CorruptError (also for an I/O error while reading an entry) or fs.ErrClosed.
func (g *Group) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	return g.entries(lo, hi, maxSize, true)
}

// Heads is like Entries, for a caller that processes one entry at a time. Sideloaded entries that are not cached are
// returned without their tails; use Whole to read those.
func (g *Group) Heads(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	return g.entries(lo, hi, maxSize, false)
}

func (g *Group) entries(lo, hi, maxSize uint64, whole bool) ([]*raftpb.Entry, error) {
	entries, absent, err := g.collect(lo, hi, maxSize, true)
	if err != nil {
		return nil, err
	}
	if _, err := g.readAbsent(entries, absent, lo, whole); err != nil {
		return nil, err
	}
	return entries, nil
}

// Read is like Entries, but reads all entries from the disk, so it never touches data that the cache refers to. With an
// error, it returns the entries before the one that could not be read.
func (g *Group) Read(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	entries, absent, err := g.collect(lo, hi, maxSize, false)
	if err != nil {
		return nil, err
	}
	return g.readAbsent(entries, absent, lo, true)
}

// ReadHeads is like Read for all entries in [lo, hi), but returns sideloaded entries without their tails.
func (g *Group) ReadHeads(lo, hi uint64) ([]*raftpb.Entry, error) {
	entries, absent, err := g.collect(lo, hi, math.MaxUint64, false)
	if err != nil {
		return nil, err
	}
	return g.readAbsent(entries, absent, lo, false)
}

// Cached is like Entries, but never waits for the disk. It stops before the first entry that is not in the cache, so it
// may return none.
func (g *Group) Cached(lo, hi, maxSize uint64) (entries []*raftpb.Entry) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	total := uint64(0)
	for i := lo; i > g.mu.trunc && i < hi && i <= g.lastLocked(); i++ {
		s := &g.mu.slots[i-g.mu.trunc-1]
		total += s.wireSize(i)
		if s.entry == nil || total > maxSize && i > lo {
			break
		}
		entries = append(entries, s.entry)
	}
	return entries
}

// readAbsent completes entries, which start at index lo, and releases the segments. With an error, it returns the entries
// before the one that could not be read.
func (g *Group) readAbsent(entries []*raftpb.Entry, absent []cacheMiss, lo uint64, whole bool) (_ []*raftpb.Entry, err error) {
	prefetch(absent)
	for i := range absent {
		a := &absent[i]
		if err == nil {
			if entries[a.index-lo], err = g.readEntry(a.index, &a.slot, whole); err != nil {
				entries = entries[:a.index-lo]
			}
		}
		a.seg.readers.Add(-1)
	}
	return entries, err
}

// prefetch lets the disk read the records in parallel. They are scattered among those of other groups, and direct I/O
// has left none in the page cache.
func prefetch(absent []cacheMiss) {
	if len(absent) < 2 {
		return
	}
	for i := range absent {
		a := &absent[i]
		if p, ok := a.seg.file.(vfs.Prefetcher); ok {
			p.Prefetch(int64(a.off), int64(a.bytes()))
		}
	}
}

// cacheMiss is an entry that must be read from its segment. It holds a reader's reference to the segment.
type cacheMiss struct {
	slot
	index uint64
}

// collect returns the cached entries in [lo, hi), with nil for each uncached one, and the cache misses. Without
// useCache, all entries are misses.
func (g *Group) collect(lo, hi, maxSize uint64, useCache bool) ([]*raftpb.Entry, []cacheMiss, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	switch {
	case g.mu.removed:
		return nil, nil, ErrNoGroup
	case lo <= g.mu.trunc:
		return nil, nil, raft.ErrCompacted
	case hi > g.lastLocked()+1 || lo > hi:
		return nil, nil, raft.ErrUnavailable
	case lo == hi:
		return nil, nil, nil
	}
	slots := g.mu.slots[lo-g.mu.trunc-1 : hi-g.mu.trunc-1]
	total := uint64(0)
	missing := 0
	n := 0
	for i := range slots {
		total += slots[i].wireSize(lo + uint64(i))
		if total > maxSize && i > 0 {
			break
		}
		if slots[i].entry == nil || !useCache {
			missing++
		}
		n++
	}
	entries := make([]*raftpb.Entry, n)
	var absent []cacheMiss
	if missing > 0 {
		absent = make([]cacheMiss, 0, missing)
	}
	for i := range entries {
		if useCache {
			entries[i] = slots[i].entry
		}
		if entries[i] == nil {
			slots[i].seg.readers.Add(1)
			absent = append(absent, cacheMiss{slot: slots[i], index: lo + uint64(i)})
		}
	}
	return entries, absent, nil
}

// storedEntry holds an entry and the numbers it points to in one allocation.
type storedEntry struct {
	raftpb.Entry
	term, index uint64
	typ         raftpb.EntryType
}

// readRecord reads an entry's record and verifies that it is the expected one.
func readRecord(id layout.CopysetID, index uint64, s slot) ([]byte, codec.Record, error) {
	buf := make([]byte, codec.RecordHeader+s.length())
	if _, err := s.seg.file.ReadAt(buf, int64(s.off)); err != nil {
		return nil, codec.Record{}, s.unreadable(id, err)
	}
	r, _, ok := codec.ParseRecord(buf, s.seg.seed)
	if !ok || r.Type != s.recordType() || r.Copyset != id || r.Index != index || r.Term != s.term ||
		int(r.Length) != s.length() {
		return nil, codec.Record{}, s.corrupt(id, "an entry does not read back as written")
	}
	return buf, r, nil
}

func (s *slot) corrupt(id layout.CopysetID, reason string) error {
	return &CorruptError{Segment: s.seg.name(), Offset: int64(s.off), Copyset: id, Reason: reason}
}

// unreadable converts a read error to a *CorruptError, unless the log is closed.
func (s *slot) unreadable(id layout.CopysetID, err error) error {
	if errors.Is(err, iofs.ErrClosed) {
		return err
	}
	return s.corrupt(id, err.Error())
}

// recordType is the type of the entry's record.
func (s *slot) recordType() codec.Type {
	if s.side != nil {
		return codec.Side
	}
	return codec.Entry
}

func (g *Group) readEntry(index uint64, s *slot, whole bool) (*raftpb.Entry, error) {
	buf, r, err := readRecord(g.id, index, *s)
	if err != nil {
		return nil, err
	}
	data := buf[codec.RecordHeader:]
	if s.side != nil {
		if data, err = s.headOf(data, g.id); err == nil && whole {
			data, err = g.log.loadTail(g, index, s, data)
		}
		if err != nil {
			return nil, err
		}
	}
	e := &storedEntry{term: s.term, index: index, typ: raftpb.EntryType(r.Entry)}
	e.Term = &e.term
	e.Index = &e.index
	e.Type = &e.typ
	if len(data) > 0 {
		e.Data = data
	}
	return &e.Entry, nil
}

// Only the log writer calls the methods below. Each holds the lock briefly.

// setState installs a new state, whose record is in segment st.home. If restart is set, it first drops all entries.
func (g *Group) setState(st groupState, restart bool, c *cache) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if restart {
		g.dropAllLocked(c)
		g.checkpointed.Store(0)
	}
	if g.mu.home != nil {
		g.mu.home.drop(codec.RecordSize(codec.StatePayload))
	}
	st.home.hold(codec.RecordSize(codec.StatePayload))
	if st.trunc > g.mu.trunc {
		g.cutFrontLocked(int(min(st.trunc-g.mu.trunc, uint64(len(g.mu.slots)))), c)
	}
	g.mu.groupState = st
}

// cutWaste is how many slots may be wasted at the front of the array before it is copied.
const cutWaste = 64

func (g *Group) cutFrontLocked(n int, c *cache) {
	g.dropLocked(g.mu.slots[:n], c)
	g.mu.slots = g.mu.slots[n:]
	g.mu.cut += n
	if g.mu.cut > len(g.mu.slots)+cutWaste {
		g.mu.slots = append(make([]slot, 0, len(g.mu.slots)), g.mu.slots...)
		g.mu.cut = 0
	}
}

// dropLocked removes slots from the accounting of the segments and the cache, and clears them.
func (g *Group) dropLocked(slots []slot, c *cache) {
	for i := range slots {
		s := &slots[i]
		s.seg.drop(s.bytes())
		c.forget(s)
		if s.side != nil {
			c.dropped = append(c.dropped, s.side.Extents...)
		}
	}
	clear(slots)
}

func (g *Group) dropAllLocked(c *cache) {
	g.dropLocked(g.mu.slots, c)
	g.mu.slots = nil
	g.mu.cut = 0
}

// remove drops everything.
func (g *Group) remove(c *cache) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.dropAllLocked(c)
	if g.mu.home != nil {
		g.mu.home.drop(codec.RecordSize(codec.StatePayload))
	}
	g.mu.groupState = groupState{}
	g.mu.removed = true
}

// extend appends the step's entries, replacing any existing entries from their first index on. Their records are
// consecutive in seg, starting at off. It returns the offset after the last one.
func (g *Group) extend(st *step, seg *segment, off uint32, c *cache) uint32 {
	entries := st.entries
	g.mu.Lock()
	defer g.mu.Unlock()
	at := int(entries[0].GetIndex() - g.mu.trunc - 1)
	g.dropLocked(g.mu.slots[at:], c)
	g.mu.slots = g.mu.slots[:at]
	if cap(g.mu.slots)-at < len(entries) {
		g.mu.cut = 0 // append copies
	}
	for i, e := range entries {
		s := slot{term: e.GetTerm(), seg: seg, off: off, size: uint32(len(e.GetData()))}
		if st.refs != nil && st.refs[i] != nil {
			s.side = st.refs[i]
			s.size = uint32(s.side.Stored())
		}
		s.end = g.endLocked() + int64(s.full())
		seg.hold(s.bytes())
		if c.admit(g, e, &s) {
			s.entry = e
		}
		off += uint32(s.bytes())
		g.mu.slots = append(g.mu.slots, s)
	}
	return off
}

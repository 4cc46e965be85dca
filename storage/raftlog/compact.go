package raftlog

import (
	"errors"
	"math"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// Compact moves the live entries of a segment only if they take up at most 1/moveShare of the segment size, and
// CompactSparse only up to 1/sparseShare.
const moveShare, sparseShare = 4, 64

// moveAll is the limit with which any live entry may be moved, even one that was moved before.
const moveAll = math.MaxInt64

// Compaction is the result of one Compact.
type Compaction struct {
	// Freed is the number of segments freed.
	Freed int
	// Moved is the size of the live records that were rewritten, in bytes.
	Moved int64
	// Pinning lists the copysets whose entries pin the oldest segment, if no segment could be freed. A checkpoint of
	// these copysets followed by Update.TruncateTo frees it.
	Pinning []layout.CopysetID
	// Damaged, if not nil, describes an entry that cannot be read back and therefore cannot be moved. Its copyset is in
	// Pinning. Once the entry is truncated, the segment is freed like any other.
	Damaged *CorruptError
	// More reports whether another call may immediately free more.
	More bool
}

// relocation holds the live records to rewrite so that the oldest segments can be freed.
type relocation struct {
	floor   uint64 // the first segment to keep
	empty   uint64 // the first segment to keep if nothing is moved
	states  []*Group
	entries []movedEntry
	size    int // of the batch in bytes
}

// movedEntry is an entry that is being relocated.
type movedEntry struct {
	g     *Group
	index uint64
	slot  slot
	to    uint32
}

// Compact frees the oldest segments as long as they hold few or no live records. It rewrites the live records at the
// end of the log, from at most one segment per call; see the package comment. It is cheap when there is nothing to do.
// An entry that cannot be read back does not fail the log, but pins its segment (Compaction.Damaged). The errors are
// those of Append.
func (l *Log) Compact() (Compaction, error) { return l.compact(l.opts.SegmentSize / moveShare) }

// CompactSparse is like Compact, but moves far fewer entries. It suits a log whose owner can truncate the others.
func (l *Log) CompactSparse() (Compaction, error) { return l.compact(l.opts.SegmentSize / sparseShare) }

// CompactUnused is like Compact, but moves no entries: it frees only the oldest segments that have none. Reusing them
// saves filling new spares with zeros.
func (l *Log) CompactUnused() (Compaction, error) { return l.compact(0) }

// CompactPinned is like Compact, for a log that stays too long although the pinning copysets were asked to truncate,
// for example because a peer has stopped. It rewrites any amount of live entries, including ones that were moved
// before, unless more than half of the log is live, in which case the rewriting would never end.
func (l *Log) CompactPinned() (Compaction, error) { return l.compact(moveAll) }

// compact moves at most limit bytes of entries.
func (l *Log) compact(limit int64) (Compaction, error) {
	l.w.Lock()
	defer l.w.Unlock()
	if err := l.usable(); err != nil {
		return Compaction{}, err
	}
	l.round++
	if err := l.recycleRetired(); err != nil {
		return Compaction{}, err
	}
	if pinning, err := l.rotateEarly(); pinning != nil || err != nil {
		return Compaction{Pinning: pinning}, err
	}
	if limit == moveAll && !l.mostlyDead() {
		limit = l.opts.SegmentSize / moveShare
	}
	rel, out := l.planCompaction(limit)
	if rel.floor == l.floor {
		return out, nil
	}
	damaged, err := l.move(&rel)
	if damaged != nil {
		out = Compaction{Pinning: []layout.CopysetID{damaged.Copyset}, Damaged: damaged}
	}
	if damaged != nil || rel.empty != l.floor && errors.As(err, new(*NoSpaceError)) { // free the empty segments at least
		rel = (relocation{floor: rel.empty, size: codec.BatchHeader})
		if rel.floor == l.floor {
			return out, nil
		}
		_, err = l.move(&rel)
	}
	if err != nil {
		return Compaction{}, err
	}
	out.Moved = int64(rel.size - codec.BatchHeader)
	out.Freed, err = l.free(rel.floor)
	l.releaseTails()
	return out, err
}

// rotateEarly starts the next segment so that the only segment can be freed. It does so if the last entries were
// rejected for lack of space and would fit in the new segment. If the old segment has too much live data to move, it
// returns the copysets that pin it.
func (l *Log) rotateEarly() (pinning []layout.CopysetID, err error) {
	if l.wanted == 0 || len(l.segments()) > 1 || l.off+l.wanted+sealBytes <= l.active.size {
		return nil, nil
	}
	if _, _, pinning = liveIn(l.active, l.groups(), l.opts.SegmentSize/moveShare, false); pinning != nil {
		return pinning, nil
	}
	if codec.HeaderBlock+codec.BatchHeader+l.active.bytes.Load()+l.wanted+sealBytes > l.opts.SegmentSize {
		return nil, nil
	}
	if err := l.sync(); err != nil {
		return nil, err
	}
	return nil, l.startSegment(0, true)
}

// mostlyDead reports whether at most half of the log is live.
func (l *Log) mostlyDead() bool {
	live, size := int64(0), int64(0)
	for _, s := range l.segments() {
		live += s.bytes.Load()
		size += s.size
	}
	return 2*live <= size
}

// planCompaction decides which segments can be freed and which records must be moved first, with at most limit
// bytes of entries.
func (l *Log) planCompaction(limit int64) (relocation, Compaction) {
	rel := relocation{floor: l.floor, empty: l.floor, size: codec.BatchHeader}
	var out Compaction
	segs := l.segments()
	if len(segs) == 1 {
		return rel, out
	}
	groups := l.groups()
	for _, s := range segs[:len(segs)-1] {
		if s.records.Load() == 0 {
			rel.floor = s.number + 1
			if len(rel.states)+len(rel.entries) == 0 {
				rel.empty = rel.floor
			}
			continue
		}
		if len(rel.states)+len(rel.entries) > 0 {
			out.More = true
			break
		}
		if retainedIn(s, groups) {
			break
		}
		states, entries, pinning := liveIn(s, groups, limit, limit == moveAll)
		if pinning != nil {
			if rel.floor == l.floor {
				out.Pinning = pinning
			}
			break
		}
		rel.states = states
		rel.entries = entries
		rel.floor = s.number + 1
	}
	rel.size += len(rel.states) * codec.RecordSize(codec.StatePayload)
	for i := range rel.entries {
		rel.size += rel.entries[i].slot.bytes()
	}
	return rel, out
}

// liveIn returns the live records in the oldest segment s. If its entries exceed limit bytes, or if one was moved
// before and again is false, it returns their copysets as pinning instead.
func liveIn(s *segment, groups []*Group, limit int64, again bool) (states []*Group, entries []movedEntry, pinning []layout.CopysetID) {
	var owners []layout.CopysetID
	total := int64(0)
	movable := true
	for _, g := range groups {
		g.mu.RLock()
		if g.mu.home == s {
			states = append(states, g)
		}
		owner := false
		for i := range g.mu.slots {
			// Moved entries come first; the rest are in ascending segment order.
			sl := g.mu.slots[i]
			if sl.seg != s {
				if sl.moved() {
					continue
				}
				break
			}
			owner = true
			total += int64(sl.bytes())
			movable = movable && (again || !sl.moved()) && total <= limit
			if !movable {
				break
			}
			entries = append(entries, movedEntry{g: g, index: g.mu.trunc + 1 + uint64(i), slot: sl})
		}
		g.mu.RUnlock()
		if owner {
			owners = append(owners, g.id)
		}
	}
	if !movable {
		return nil, nil, owners
	}
	return states, entries, nil
}

// move writes the relocation as one batch that carries the new floor, syncs it and publishes the new locations. If an
// entry cannot be read back, nothing is changed.
func (l *Log) move(rel *relocation) (damaged *CorruptError, err error) {
	if err := l.ensureSpace(int64(rel.size), true); err != nil {
		return nil, err
	}
	l.begin(rel.size)
	seed := l.active.seed
	for _, g := range rel.states {
		hs := g.mu.hs.Payload() // only the log writer changes it
		r := l.record(codec.State, g.id, g.mu.trunc, g.mu.truncTerm)
		l.buf = r.Append(l.buf, hs[:], seed)
	}
	for i := range rel.entries {
		e := &rel.entries[i]
		b, r, err := readRecord(e.g.id, e.index, e.slot)
		if errors.As(err, &damaged) {
			return damaged, nil
		}
		if err != nil {
			return nil, err
		}
		e.to = uint32(l.off) + uint32(len(l.buf))
		r.Flags |= codec.Moved
		r.Batch = uint32(l.nextSeq)
		l.buf = r.Append(l.buf, b[codec.RecordHeader:], seed)
	}
	floor := l.floor
	l.floor = rel.floor
	if err = l.write(true); err != nil {
		l.floor = floor
		return nil, err
	}
	for _, g := range rel.states {
		st := g.mu.groupState
		st.home = l.active
		g.setState(st, false, &l.cache)
	}
	for i := range rel.entries {
		rel.entries[i].publish(l.active, &l.cache)
	}
	l.forgetSteps()
	return nil, nil
}

// publish points the entry's slot to its new location. It evicts the entry, because the cache's queue refers to the old
// one.
func (e *movedEntry) publish(seg *segment, c *cache) {
	e.g.mu.Lock()
	defer e.g.mu.Unlock()
	s := &e.g.mu.slots[e.index-e.g.mu.trunc-1]
	s.seg.drop(s.bytes())
	c.forget(s)
	s.seg = seg
	s.off = e.to
	s.size |= movedBit
	seg.hold(s.bytes())
}

package raftlog

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

const (
	// maxGroupHoles bounds the gap between two entries of a group during recovery.
	maxGroupHoles = 1 << 24
	// damagedMax bounds the number of damaged records that are reported.
	damagedMax = 1000
)

// recovery reads a log. It changes nothing on disk.
type recovery struct {
	l      *Log
	groups map[layout.CopysetID]*builder
	buf    []byte // a whole segment
	begun  []byte // the written part of the log's last page
	// unread are the offsets of the pages of buf that could not be read.
	unread []int
	// restored has the headers that were restored from copies.
	restored restored
	// lost are the copysets whose last state is damaged.
	lost []layout.CopysetID
	gaps gaps
	// witness is the offset of the header in the last segment that declares the most batches durable.
	witness int
}

// builder assembles the log of one copyset while the segments are read, oldest first. Entries whose segment was freed
// are missing until their moved records are read.
type builder struct {
	state groupState
	first uint64 // the index of slots[0]
	slots []slot // with seg nil where the entry is absent
	// lost describes damage to the state's payload, or is nil.
	lost *CorruptError
	// summarized is set if a summary has moved the truncation point ahead of the later records.
	summarized bool
}

// run recovers the log from the segments with the given numbers, which are in ascending order.
func (r *recovery) run(numbers []uint64) error { return r.gaps.verdict(r.replay(numbers)) }

func (r *recovery) replay(numbers []uint64) error {
	l := r.l
	last := numbers[len(numbers)-1]
	lastSeg, lastHead, err := r.load(last)
	if err != nil {
		return err
	}
	lastBuf := r.buf
	r.buf = nil
	chain := codec.Begin(lastHead, lastSeg.seed, lastBuf)
	tail, seen, err := r.findEnd(lastSeg, &chain)
	if r.restored.guessed[last] && tail.Floor == 0 {
		err = headerDamaged(last)
	}
	if err == nil {
		err = r.replayOlder(numbers, tail.Floor, lastHead)
	}
	l.kept.segments = append(l.kept.segments, lastSeg)
	if err != nil {
		return err
	}
	r.enter(&lastHead)
	for {
		if err := r.walk(lastSeg, &chain, true); err != nil {
			return err
		}
		if chain.Off >= tail.Off || !r.skip(lastSeg, &chain, r.brokenChain(lastSeg, &chain)) {
			break
		}
	}
	l.active = lastSeg
	l.off = int64(tail.Off)
	l.seq = tail.Seq
	l.floor = tail.Floor
	l.sealed = tail.Sealed()
	l.nextSeq = max(seen, tail.Seq) + seqJump
	r.begun = slices.Clone(lastBuf[tail.Off&^(pageSize-1) : tail.Off])
	return r.finish()
}

// replayOlder replays the segments from floor up to but not including the last, whose header is given.
func (r *recovery) replayOlder(numbers []uint64, floor uint64, last codec.Segment) error {
	l := r.l
	numbers = numbers[:len(numbers)-1]
	for len(numbers) > 0 && numbers[0] < floor {
		if err := l.checkObsolete(numbers[0]); err != nil {
			return err
		}
		numbers = numbers[1:]
	}
	for number := floor; number < last.Number; number++ {
		if len(numbers) == 0 || numbers[0] != number {
			return &CorruptError{Segment: segmentName(number), Reason: "the segment is missing"}
		}
		numbers = numbers[1:]
		next := last
		if len(numbers) > 0 {
			var err error
			if next, err = r.header(numbers[0]); err != nil {
				return err
			}
		}
		if err := r.replaySegment(number, next); err != nil {
			return err
		}
	}
	return nil
}

// replaySegment replays a segment other than the last, up to the batch at which the header of the next segment says
// that it ends.
func (r *recovery) replaySegment(number uint64, next codec.Segment) error {
	seg, head, err := r.load(number)
	if err != nil {
		return err
	}
	r.l.kept.segments = append(r.l.kept.segments, seg)
	r.enter(&head)
	c := codec.Begin(head, seg.seed, r.buf)
	c.Durable = next.Prev // synced before the next segment was started; later batches were torn and dropped
	for {
		if err := r.walk(seg, &c, true); err != nil {
			return err
		}
		if next.Number != number+1 || c.Seq == next.Prev {
			return nil // replayOlder reports a missing segment
		}
		if r.restore(seg, &c) {
			continue
		}
		why := &CorruptError{
			Segment: seg.name(), Offset: int64(c.Off),
			Reason: fmt.Sprintf("batch %d is the last good one, but the next segment follows batch %d", c.Seq, next.Prev),
		}
		if r.restored.guessed[next.Number] {
			why = headerDamaged(next.Number)
		}
		if !r.skip(seg, &c, why) {
			return nil
		}
	}
}

// brokenChain describes the end of a chain in the last segment that has not reached the last durable batch.
func (r *recovery) brokenChain(seg *segment, c *codec.Chain) *CorruptError {
	return &CorruptError{
		Segment: seg.name(), Offset: int64(c.Off),
		Reason: fmt.Sprintf("batch %d is the last good one, but offset %d says that %d was durable", c.Seq, r.witness, c.Durable),
	}
}

// load opens a segment and reads all of it into r.buf.
func (r *recovery) load(number uint64) (*segment, codec.Segment, error) {
	h, f, err := r.l.loadHeader(number, r.restoreHeader)
	if err != nil {
		return nil, h, err
	}
	if uint64(cap(r.buf)) < h.Size {
		r.buf = make([]byte, h.Size)
	}
	r.buf = r.buf[:h.Size]
	if r.unread, err = readPages(f, r.buf); err != nil {
		return nil, h, errors.Join(err, f.Close())
	}
	seed := codec.Seed(h.Identity, number)
	return &segment{number: number, size: int64(h.Size), seed: seed, file: f}, h, nil
}

// walk follows the chain of intact batches and, with replay, applies their records. A record or batch that only a newer
// release understands is an error.
func (r *recovery) walk(seg *segment, c *codec.Chain, replay bool) error {
	for {
		flags, ok := c.Next()
		if !ok {
			return nil
		}
		if flags != 0 {
			return &VersionError{Segment: seg.name(), Got: flags, What: "batch flags"}
		}
		if !replay {
			continue
		}
		c.Note(seg.number, &r.l.copies)
		err := c.Records(func(off uint32, rec codec.Record, payload []byte) error {
			if rec.IsSummary() && payload != nil && c.Seq <= c.Durable {
				r.applySummary(seg, payload)
			}
			return r.apply(seg, off, rec, payload)
		})
		if err != nil {
			return err
		}
	}
}

// findEnd finds the end of the log in its last segment; c is at the start of that segment. What follows the end is a
// torn tail: it is readable, and no header declares any of it durable. findEnd returns the chain advanced to the end,
// and the highest sequence number seen.
func (r *recovery) findEnd(seg *segment, c *codec.Chain) (tail codec.Chain, seen uint64, err error) {
	unread := r.unread
	seen, durable, at := c.Evidence()
	c.Durable = durable
	r.witness = at
	tail = *c
	corrupt := func(format string, args ...any) error {
		return &CorruptError{Segment: seg.name(), Offset: int64(tail.Off), Reason: fmt.Sprintf(format, args...)}
	}
	for {
		if err := r.walk(seg, &tail, false); err != nil {
			return tail, seen, err
		}
		if durable > tail.Seq {
			broken := r.brokenChain(seg, &tail)
			if !r.restore(seg, &tail) && !tail.Skip() {
				return tail, seen, broken
			}
			continue
		}
		seq, length, ok := tail.Torn()
		if !slices.ContainsFunc(unread, func(page int) bool { return page < tail.Off+length && tail.Off < page+pageSize }) {
			return tail, seen, nil
		}
		if !ok {
			return tail, seen, corrupt("cannot read the end of the log, which may hold the most recent votes")
		}
		c.Durable, tail.Durable = seq, seq // as far as is known
	}
}

// apply replays one record.
func (r *recovery) apply(seg *segment, off uint32, rec codec.Record, payload []byte) error {
	corrupt := func(format string, args ...any) error {
		return &CorruptError{
			Segment: seg.name(), Offset: int64(off), Copyset: rec.Copyset, Reason: fmt.Sprintf(format, args...),
		}
	}
	if rec.Flags&^codec.Moved != 0 {
		return &VersionError{Segment: seg.name(), Got: uint32(rec.Flags), Max: codec.Moved, What: "record flags"}
	}
	b := r.groups[rec.Copyset]
	if b == nil && rec.Type != codec.Remove {
		b = &builder{}
		r.groups[rec.Copyset] = b
	}
	var damaged *CorruptError
	if payload == nil {
		damaged = &CorruptError{Segment: seg.name(), Offset: int64(off), Copyset: rec.Copyset, Reason: "the payload of a record is damaged"}
		r.report(damaged)
	} else if r.restored.records[recordAt{seg.number, off}] {
		r.report(&CorruptError{Segment: seg.name(), Offset: int64(off), Copyset: rec.Copyset, Reason: "the header of a record is damaged"})
	}
	switch rec.Type {
	case codec.Entry, codec.Side:
		s := slot{term: rec.Term, seg: seg, off: off, size: rec.Length}
		if rec.Type == codec.Side && damaged == nil { // a damaged record cannot be read back as either type
			var ok bool
			if s.side, _, ok = codec.ParseTail(payload); !ok {
				return corrupt("cannot parse the record of a sideloaded entry")
			}
		}
		if rec.Flags&codec.Moved != 0 {
			s.size |= movedBit
			return b.moved(rec.Index, s, corrupt)
		}
		return b.entry(rec.Index, s, corrupt)
	case codec.State, codec.Reset:
		hs, ok := codec.ParseHardState(payload)
		b.lost = damaged
		if !ok && damaged == nil {
			return corrupt("invalid state record of %d bytes", len(payload))
		}
		b.setState(groupState{hs: hs, trunc: rec.Index, truncTerm: rec.Term, home: seg}, rec.Type == codec.Reset)
		return nil
	case codec.Remove:
		delete(r.groups, rec.Copyset)
		return nil
	}
	return &VersionError{Segment: seg.name(), Got: uint32(rec.Type), Max: uint32(codec.Side), What: "record type"}
}

func (b *builder) setState(st groupState, restart bool) {
	if restart {
		b.slots = nil
		b.summarized = false
	}
	if b.summarized && st.trunc < b.state.trunc {
		st.trunc = b.state.trunc
		st.truncTerm = b.state.truncTerm
	}
	b.state = st
	b.trim()
}

// trim drops the slots up to the truncation point.
func (b *builder) trim() {
	if len(b.slots) == 0 || b.state.trunc < b.first {
		return
	}
	n := min(b.state.trunc-b.first+1, uint64(len(b.slots)))
	b.slots = b.slots[n:]
	b.first += n
}

// entry replays an entry, which replaces all entries from its index on.
func (b *builder) entry(index uint64, s slot, corrupt func(string, ...any) error) error {
	if index < b.first {
		b.slots = b.slots[:0]
	}
	if err := b.cover(index, corrupt); err != nil {
		return err
	}
	at := index - b.first
	b.slots = b.slots[:at+1]
	b.slots[at] = s
	return nil
}

// moved replays a rewritten entry, which fills its slot and drops nothing.
func (b *builder) moved(index uint64, s slot, corrupt func(string, ...any) error) error {
	if index <= b.state.trunc && b.summarized {
		return nil
	}
	if index <= b.state.trunc {
		return corrupt("moved entry %d is below the truncation point %d", index, b.state.trunc)
	}
	if err := b.cover(index, corrupt); err != nil {
		return err
	}
	p := &b.slots[index-b.first]
	if p.seg != nil && p.term != s.term {
		return corrupt("moved entry %d has term %d instead of %d", index, s.term, p.term)
	}
	*p = s
	return nil
}

// cover extends slots to include index, marking the entries in between as missing.
func (b *builder) cover(index uint64, corrupt func(string, ...any) error) error {
	n := uint64(len(b.slots))
	switch {
	case n == 0:
		b.first = index
		b.slots = append(b.slots[:0], slot{})
	case index < b.first:
		gap := b.first - index
		if gap > maxGroupHoles {
			return corrupt("entry %d is far below entry %d", index, b.first)
		}
		b.slots = append(make([]slot, gap, gap+n), b.slots...)
		b.first = index
	case index >= b.first+n:
		gap := index - (b.first + n)
		if gap > maxGroupHoles {
			return corrupt("entry %d is far above entry %d", index, b.first+n-1)
		}
		for range gap + 1 {
			b.slots = append(b.slots, slot{})
		}
	}
	return nil
}

// finish checks that every group is complete and hands the groups to the log.
func (r *recovery) finish() error {
	for id, b := range r.groups {
		if b.lost != nil {
			b.lost.Reason = "the last state of the copyset is damaged, so its log is lost"
			r.lost = append(r.lost, id)
			continue
		}
		corrupt := func(reason string) error {
			return &CorruptError{Segment: segmentName(r.l.floor), Copyset: id, Reason: reason}
		}
		if b.state.home == nil {
			return corrupt("the copyset has entries but no state")
		}
		if len(b.slots) > 0 && b.first != b.state.trunc+1 {
			return corrupt(fmt.Sprintf("entry %d does not follow the truncation point %d", b.first, b.state.trunc))
		}
		g := &Group{id: id, log: r.l}
		end := int64(0)
		for i := range b.slots {
			s := &b.slots[i]
			if s.seg == nil {
				return corrupt(fmt.Sprintf("entry %d is missing", b.first+uint64(i)))
			}
			s.seg.hold(s.bytes())
			end += int64(s.full())
			s.end = end
		}
		b.state.home.hold(codec.RecordSize(codec.StatePayload))
		g.mu.groupState, g.mu.slots = b.state, b.slots
		r.l.mu.groups[id] = g
	}
	slices.Sort(r.lost)
	return nil
}

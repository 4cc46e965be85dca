package raftlog

import (
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// gaps tracks the parts of the log whose headers are lost together with their copies. Such a part may have held any
// record of any copyset.
//
// Invariant: Open succeeds with a gap only on positive evidence that the gap holds nothing that is needed.
//
//  1. A summary lies behind the last gap, in the unbroken chain that ends the log, and a later batch declares it durable.
//     It lists all copysets, each with its hard state, its checkpoint and its last index. So it replaces every vote,
//     reset and removal that the gap may have held.
//  2. Every entry after a copyset's checkpoint has been found. One that lies before the gap counts only if the summary
//     confirms its place, because the gap may have held its replacement.
//
// Every copyset is then truncated at its checkpoint.
type gaps struct {
	// first describes the first gap, or is nil.
	first *CorruptError
	// open is set from a gap until the next summary. end is where the last gap ends.
	open bool
	end  recordAt
}

// skip records a gap at the end of the chain, and moves the chain to the next intact batch of the segment. It returns false
// if there is none.
func (r *recovery) skip(seg *segment, c *codec.Chain, why *CorruptError) bool {
	found := c.Skip()
	r.noteGap(why, recordAt{seg.number, uint32(c.Off)})
	return found
}

func (r *recovery) noteGap(why *CorruptError, end recordAt) {
	r.report(why)
	if r.gaps.first == nil {
		r.gaps.first = why
	}
	r.gaps.open = true
	r.gaps.end = end
}

// verdict returns the result of a recovery that has ended with err. A gap explains the inconsistencies that follow it.
func (g *gaps) verdict(err error) error {
	if g.first != nil && (err == nil && g.open || errors.As(err, new(*CorruptError))) {
		return g.first
	}
	return err
}

// guessHeader returns a header for a segment that has lost its own, and the copy. The segment begins with a gap.
func (r *recovery) guessHeader(number uint64, f vfs.File) (codec.Segment, bool) {
	size, err := f.Size()
	if err != nil || size < codec.HeaderBlock || size%codec.HeaderBlock != 0 {
		return codec.Segment{}, false
	}
	r.restored.guessed[number] = true
	return codec.Segment{Version: codec.Version, Identity: r.l.opts.Identity, Number: number, Size: uint64(size)}, true
}

// enter begins the replay of a segment.
func (r *recovery) enter(head *codec.Segment) {
	if r.restored.guessed[head.Number] {
		r.noteGap(headerDamaged(head.Number), recordAt{segment: head.Number})
		return
	}
	r.l.copies.AddSegment(head)
}

func headerDamaged(number uint64) *CorruptError {
	return &CorruptError{Segment: segmentName(number), Reason: "the header is damaged"}
}

// applySummary replaces all copysets with those of a durable summary in seg, if a gap precedes it.
func (r *recovery) applySummary(seg *segment, payload []byte) {
	if r.gaps.first == nil {
		return
	}
	all, ok := codec.ParseSummary(payload)
	if !ok || slices.ContainsFunc(all, func(s codec.GroupSummary) bool { return s.Last-s.Index > maxGroupHoles }) {
		return
	}

	groups := make(map[layout.CopysetID]*builder, len(all))
	for _, s := range all {
		groups[s.Copyset] = &builder{
			state:      groupState{hs: s.State, trunc: s.Index, truncTerm: s.Term, home: seg},
			summarized: true, first: s.Index + 1, slots: r.neededSlots(&s),
		}
	}
	r.groups = groups
	r.gaps.open = false
}

// neededSlots returns the slots of a copyset's entries after its checkpoint. Those without evidence are absent.
func (r *recovery) neededSlots(s *codec.GroupSummary) []slot {
	slots := make([]slot, s.Last-s.Index)
	b := r.groups[s.Copyset]
	if b == nil {
		return slots
	}
	for i := range slots {
		if index := s.Index + 1 + uint64(i); index >= b.first && index-b.first < uint64(len(b.slots)) {
			slots[i] = b.slots[index-b.first]
		}
	}
	if places(slots) == s.Places {
		return slots
	}

	end := r.gaps.end
	for i := range slots {
		if x := &slots[i]; x.seg != nil && (x.seg.number < end.segment || x.seg.number == end.segment && x.off < end.off) {
			*x = slot{}
		}
	}
	return slots
}

// storeTruncations makes the truncations durable that a gap has caused. The blocks of the dropped entries are about to be
// reused, so those entries must not return, even if the gap becomes readable again.
func (l *Log) storeTruncations() error {
	rel := relocation{floor: l.floor, states: l.groups()}
	rel.size = codec.BatchHeader + len(rel.states)*codec.RecordSize(codec.StatePayload)
	_, err := l.move(&rel)
	return err
}

package raftlog

import (
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// Checkpointed records that a durable checkpoint covers the entries up to index, as Update.TruncateTo requires. The log
// keeps them. From the next summary on, Open may truncate them if it finds a gap.
func (g *Group) Checkpointed(index uint64) {
	if g.checkpointed.Swap(index) != index {
		g.log.summaryDue.Store(true)
	}
}

// Summarize writes a summary if a group retains entries, and a checkpoint has happened since the last one. Otherwise it is
// cheap. Without space for the summary it does nothing. The other errors are those of Append.
func (l *Log) Summarize() error {
	l.w.Lock()
	defer l.w.Unlock()
	if err := l.usable(); err != nil {
		return err
	}
	if l.wanted != 0 || !l.summaryDue.Swap(false) { // entries that wait for space come first
		return nil
	}
	groups := l.groups()
	if !slices.ContainsFunc(groups, func(g *Group) bool { return g.retained.Load() }) {
		return nil
	}

	payload := make([]byte, 0, len(groups)*codec.GroupSummaryBytes)
	for _, g := range groups {
		s := g.summary()
		payload = s.AppendTo(payload)
	}
	size := codec.BatchHeader + codec.RecordSize(len(payload))
	if err := l.ensureSpace(int64(size), false); err != nil {
		return l.unlessNoSpace(err)
	}
	l.begin(size)
	r := codec.Summary(l.nextSeq)
	l.buf = r.Append(l.buf, payload, l.active.seed)
	if err := l.write(true); err != nil {
		return err
	}

	// Recovery trusts only a summary that a later batch declares durable, and an idle log has none.
	if err := l.ensureSpace(codec.BatchHeader, false); err != nil {
		return l.unlessNoSpace(err)
	}
	l.begin(codec.BatchHeader)
	if err := l.write(true); err != nil {
		return err
	}
	l.releaseTails()
	return nil
}

// unlessNoSpace returns the error of a summary's ensureSpace, or nil if the summary can wait for the next checkpoint.
func (l *Log) unlessNoSpace(err error) error {
	if errors.As(err, new(*NoSpaceError)) {
		l.wanted = 0
		return nil
	}
	return err
}

// summary describes the group as it would be after a truncation at its checkpoint.
func (g *Group) summary() codec.GroupSummary {
	g.mu.RLock()
	defer g.mu.RUnlock()
	s := codec.GroupSummary{Copyset: g.id, State: g.mu.hs, Index: g.mu.trunc, Term: g.mu.truncTerm, Last: g.lastLocked()}
	if index := g.checkpointed.Load(); index > s.Index && index <= s.Last {
		s.Index = index
		s.Term = g.mu.slots[index-g.mu.trunc-1].term
	}
	s.Places = places(g.mu.slots[s.Index-g.mu.trunc:])
	return s
}

// places returns GroupSummary.Places for slots. It skips the absent ones.
func places(slots []slot) (sum uint32) {
	for i := range slots {
		if s := &slots[i]; s.seg != nil {
			sum = codec.AddPlace(sum, s.seg.number, s.off)
		}
	}
	return sum
}

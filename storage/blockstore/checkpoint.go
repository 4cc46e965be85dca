package blockstore

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// Frozen is the set of a copyset's changes that one checkpoint makes durable.
type Frozen struct {
	c    *Copyset
	part *content.Frozen
}

// Applied returns the raft index and term that the checkpoint makes durable.
func (f *Frozen) Applied() (index, term uint64) { return f.part.Index, f.part.Term }

// Freeze captures the changes since the last Freeze, with the applied index and state, for Commit. It does no I/O, and
// its cost does not grow with the content. The Frozen takes ownership of state. An unchanged copyset may be frozen too.
// Owner only.
func (c *Copyset) Freeze(state []byte) *Frozen { return &Frozen{c, c.content.Freeze(state)} }

// Commit makes the frozen changes durable in one batch. It writes the deferred blocks, syncs the data file, and then
// writes and syncs the index. Blocks that the changes freed become reusable as soon as no reader or image holds them.
// After a nil return, each copyset's raft log may be truncated up to Frozen.Applied.
//
// Older Frozens of the same copysets are committed too. A Frozen that is already durable, or that an installed image
// has superseded, is skipped. After ErrNoSpace (the file system is full) the call can be retried. Any other failure
// poisons the store.
func (s *Store) Commit(frozen []*Frozen) error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.ready(); err != nil {
		return err
	}
	if err := s.index.CheckSpace(); err != nil {
		return err
	}
	parts, err := s.pending(frozen)
	if err != nil || len(parts) == 0 {
		return err
	}
	var deferred []extent.Run
	for _, f := range parts {
		deferred = append(deferred, f.Deferred()...)
	}
	if err := s.writeDeferred(deferred); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return s.poison.Set(err)
	}
	if err := s.addToIndex(parts); err != nil {
		return err
	}
	if err := s.target.Flush(); err != nil {
		return err
	}
	for _, f := range parts {
		f.Done()
	}
	s.dropObsoleteStagings()
	s.reclaim()
	s.cache.Trim()
	return nil
}

// writeDeferred writes the deferred blocks among runs. commitMu must be held: the blocks then cannot be freed
// concurrently, because that takes a checkpoint, a removal or an installation.
func (s *Store) writeDeferred(runs []extent.Run) error {
	err := s.file.Flush(runs)
	if err != nil && !errors.Is(err, ErrNoSpace) {
		return s.poison.Set(err)
	}
	return err
}

// addToIndex applies the changes to the index as one batch. It skips those that an earlier attempt has applied but could
// not flush: the index may have later changes by now, and a delta is valid only on top of the checkpoint before it.
func (s *Store) addToIndex(parts []*content.Frozen) error {
	b := s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	for _, f := range parts {
		if f.InIndex {
			continue
		}
		if err := f.AddTo(b, s.journal); err != nil {
			return s.poison.Set(&IOError{Op: "index", Err: err})
		}
	}
	if err := s.journal.AddTo(b); err != nil {
		return s.poison.Set(&IOError{Op: "index", Err: err})
	}
	if err := s.index.Commit(b); err != nil {
		return err
	}
	for _, f := range parts {
		f.InIndex = true
	}
	return nil
}

// pending returns frozen and the older Frozens of the same copysets, in order, without the durable ones.
func (s *Store) pending(frozen []*Frozen) ([]*content.Frozen, error) {
	var parts []*content.Frozen
	last := make(map[*Copyset]uint64, len(frozen))
	for _, f := range frozen {
		if f.c.s != s {
			return nil, fmt.Errorf("%w: the Frozen belongs to another store", ErrRange)
		}
		if len(f.part.State) > StateMax {
			return nil, fmt.Errorf("%w: state of %d bytes", ErrRange, len(f.part.State))
		}
		parts = append(parts, f.part.Pending(last[f.c])...)
		last[f.c] = max(last[f.c], f.part.Seq)
	}
	return parts, nil
}

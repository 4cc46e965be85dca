package blockstore

import (
	"cmp"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
)

// This file keeps the summary up to date outside of checkpoints; see package internal/summary.

// deleteIncarnation adds the deletion of all keys of an incarnation to a batch.
func deleteIncarnation(b *pebble.Batch, incarnation uint64) error {
	return cmp.Or(disk.DeleteIncarnation(b, incarnation), summary.DeleteIncarnation(b, incarnation))
}

// summarize adds the image to the summary, ahead of the record that makes it the copyset's content. The same batch
// deletes the staging, which has owned the blocks until then. commitMu must be held.
func (in *Installer) summarize() error {
	s := in.s
	b := s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	m := in.merged
	s.journal.Use(m.Added)
	if err := cmp.Or(in.staging.Delete(b), summary.AddMap(b, m.Record.Incarnation, m.Map.Summary()), s.journal.AddTo(b)); err != nil {
		return s.poison.Set(err)
	}
	return s.index.Commit(b)
}

// SaveFreed durably records which blocks of deleted content have been freed, as the next checkpoint would. Without
// that, the next Open has to find them again by reading all leaves. It does nothing if there are none, or if the index
// is busy or out of space. A failure poisons the store.
func (s *Store) SaveFreed() {
	if !s.journal.Changed() || !s.commitMu.TryLock() {
		return
	}
	defer s.commitMu.Unlock()
	if s.ready() != nil || s.index.CheckSpace() != nil {
		return
	}
	b := s.index.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	if err := s.journal.AddTo(b); err != nil {
		_ = s.poison.Set(err)
	} else if s.index.Commit(b) == nil {
		_ = s.index.Flush() // after ErrNoSpace, Pebble keeps trying
	}
}

// freeSurplus frees a batch of the blocks that Open left to a search, and reports whether there will be more.
func (s *Store) freeSurplus() (more bool) {
	if s.search == nil {
		return false
	}
	runs, more, err := s.search.Next()
	if errors.As(err, new(*CorruptError)) {
		_ = s.poison.Set(err)
	} else if err != nil {
		s.opts.Logger.Error("cannot free the blocks of deleted content until the next restart", zap.Error(err))
	}
	s.journal.Free(runs)
	s.file.Release(runs, true)
	return more
}

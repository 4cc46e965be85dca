package blockstore

import (
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// reclaim frees the blocks that no reader or image needs any more. It frees one batch of deleted content; more reports
// whether the next call will find another.
func (s *Store) reclaim() (more bool) {
	looked := false
	s.freed.Run(func(f *content.Freed) {
		if f.Replaced { // no checkpoint has recorded these
			s.journal.Free(f.Overwritten)
			s.journal.Free(f.Discarded)
		}
		s.file.Release(f.Overwritten, false)
		s.file.Release(extent.JoinRuns(f.Discarded), true)
		f.Overwritten, f.Discarded = nil, nil
		if len(f.Deleted) > 0 && !looked {
			looked = true
			if !s.sweep(f.Deleted[0]) {
				f.Deleted = f.Deleted[1:]
			}
		}
		more = more || len(f.Deleted) > 0
	})
	return s.freeSurplus() || more
}

// sweep frees a batch of deleted content. It returns false after the last.
func (s *Store) sweep(t *content.Trash) bool {
	runs, more, err := t.Next()
	runs = extent.JoinRuns(runs)
	s.journal.Free(runs)
	s.file.Release(runs, true)
	if err != nil {
		s.opts.Logger.Error("cannot free the blocks of deleted content until the next restart", zap.Error(err))
	}
	if !more {
		t.Close()
	}
	return more
}

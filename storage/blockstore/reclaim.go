package blockstore

import (
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// reclaim frees the blocks that no reader, image or hold needs any more. Of deleted content it frees one portion; more
// says that the next call will find others.
func (s *Store) reclaim() (more bool) {
	looked := false
	s.freed.Run(func(f *content.Freed) {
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
	return more
}

// sweep frees a portion of deleted content. It returns false after the last.
func (s *Store) sweep(t *content.Trash) bool {
	runs, more, err := t.Next()
	s.file.Release(extent.JoinRuns(runs), true)
	if err != nil {
		s.opts.Logger.Error("blocks of deleted content stay in use until the next start", zap.Error(err))
	}
	if !more {
		t.Close()
	}
	return more
}

package blockstore

import (
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file keeps the stagings of images that are not installed yet; see package internal/image.

// incoming implements image.Space.
type incoming struct{ s *Store }

func (i incoming) Ready() error { return i.s.ready() }

func (i incoming) Take(n uint32, runs []extent.Run) ([]extent.Run, error) {
	runs, err := i.s.allocate(n, runs)
	if err == nil {
		i.s.incoming.Add(int64(n))
	}
	return runs, err
}

func (i incoming) Reserve(r extent.Run) bool {
	ok := i.s.file.ReserveRun(r)
	if ok {
		i.s.incoming.Add(int64(r.N))
	}
	return ok
}

func (i incoming) Free(runs []extent.Run) {
	i.s.file.Unallocate(runs)
	i.s.incoming.Add(-int64(extent.CountBlocks(runs)))
}

func (i incoming) Sync() error {
	if err := i.s.file.Sync(); err != nil {
		return i.s.poison.Set(err)
	}
	return nil
}

// durableRecord returns the record of a copyset's last checkpoint, or a zero one if it does not exist.
func (s *Store) durableRecord(id layout.CopysetID) extent.Record {
	c, err := s.Copyset(id)
	if err != nil {
		return extent.Record{}
	}
	r, _, _ := c.content.State()
	return r
}

// resumable reports whether a later image can continue a staging.
func (s *Store) resumable(staging *image.Staging) bool {
	r := s.durableRecord(staging.Copyset)
	return r.Incarnation == staging.Base && staging.Useful(r.Index, r.Term)
}

// suspend keeps a staging for ResumeInstaller, in place of any other of its copyset.
func (s *Store) suspend(staging *image.Staging) {
	if !s.resumable(staging) {
		s.discard(staging)
		return
	}
	s.mu.Lock()
	other := s.mu.suspended[staging.Copyset]
	s.mu.suspended[staging.Copyset] = staging
	s.mu.Unlock()
	s.discard(other)
}

// takeSuspended removes a copyset's staging from the suspended ones. It returns nil if there is none.
func (s *Store) takeSuspended(id layout.CopysetID) *image.Staging {
	s.mu.Lock()
	defer s.mu.Unlock()
	staging := s.mu.suspended[id]
	delete(s.mu.suspended, id)
	return staging
}

// DropSuspended frees what a suspended installer has received for a copyset. It may block on the disk.
func (s *Store) DropSuspended(id layout.CopysetID) { s.discard(s.takeSuspended(id)) }

// DropAllSuspended is DropSuspended for all copysets.
func (s *Store) DropAllSuspended() {
	s.mu.RLock()
	ids := slices.Sorted(maps.Keys(s.mu.suspended))
	s.mu.RUnlock()
	for _, id := range ids {
		s.DropSuspended(id)
	}
}

// discard frees a staging, which may be nil.
func (s *Store) discard(staging *image.Staging) {
	if staging == nil {
		return
	}
	if err := staging.Discard(); err != nil {
		s.opts.Logger.Warn("cannot free the blocks of an incomplete raft snapshot yet", zap.Uint64("copyset", uint64(staging.Copyset)), zap.Error(err))
	}
}

// dropObsoleteStagings frees the suspended stagings of copysets that have caught up.
func (s *Store) dropObsoleteStagings() {
	s.mu.Lock()
	var obsolete []*image.Staging
	for _, id := range slices.Sorted(maps.Keys(s.mu.suspended)) {
		staging := s.mu.suspended[id]
		if c := s.mu.copysets[id]; c != nil && !staging.Useful(c.Durable()) {
			obsolete = append(obsolete, staging)
			delete(s.mu.suspended, id)
		}
	}
	s.mu.Unlock()
	for _, staging := range obsolete {
		s.discard(staging)
	}
}

// loadStagings finds the stagings when the store is opened.
func (s *Store) loadStagings() error {
	all, err := s.target.Load()
	for _, staging := range all {
		s.mu.incarnation = max(s.mu.incarnation, staging.Incarnation, staging.Base)
		if staging.Base == 0 { // no copyset waits for it
			s.discard(staging)
		} else {
			s.suspend(staging)
		}
	}
	return err
}

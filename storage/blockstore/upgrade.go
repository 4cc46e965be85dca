package blockstore

import "github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"

// Upgrade durably changes the directory to format 3, in which a checkpoint stores only the changed blocks of a
// leaf. Releases that do not support level.Deltas refuse the directory from then on. It converts no data, and does
// nothing if the directory already has that format or a later one. After an error the store keeps working in the old
// format, and the call can be repeated.
func (s *Store) Upgrade() error { return s.upgrade(disk.Header{}) }

// Upgraded reports whether the directory has format 3 or a later one. It does not block.
func (s *Store) Upgraded() bool { return s.upgraded.Load() }

// AllowSeals is like Upgrade, for format 4. Its files are those of format 3, but releases that do not support
// level.Moves refuse it. They would serve a volume that a group's state marks as sealed.
func (s *Store) AllowSeals() error { return s.upgrade(disk.Header{Seals: true}) }

// TrackChanges is like Upgrade, for format 5, in which the index records what has changed. Releases that do not support
// level.Changes refuse it.
func (s *Store) TrackChanges() error { return s.upgrade(disk.Header{Seals: true, Changes: true}) }

// DateBlocks is like Upgrade, for format 6, in which the index records the last write of each block. Releases that do not
// support level.BlockDates refuse it.
func (s *Store) DateBlocks() error {
	return s.upgrade(disk.Header{Seals: true, Changes: true, Dates: true})
}

// upgrade enables deltas, and the other features that are set in with.
func (s *Store) upgrade(with disk.Header) error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.ready(); err != nil {
		return err
	}
	h := s.header
	h.Deltas = true
	h.Seals = h.Seals || with.Seals
	h.Changes = h.Changes || with.Changes
	h.Dates = h.Dates || with.Dates
	if h == s.header {
		return nil
	}
	if err := disk.WriteHeader(s.fs, s.dir, h); err != nil {
		return err
	}
	s.header = h
	s.upgraded.Store(true)
	s.tracked.Store(h.Changes)
	return nil
}

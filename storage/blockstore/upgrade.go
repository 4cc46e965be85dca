package blockstore

import "github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"

// Upgrade durably changes the directory to the newest format, in which a checkpoint stores only the changed blocks of a
// leaf. Releases that do not support level.Deltas refuse the directory from then on. It converts no data, and does
// nothing if the directory already has that format. After an error the store keeps working in the old format, and the
// call can be repeated.
func (s *Store) Upgrade() error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.ready(); err != nil || s.header.Deltas {
		return err
	}
	h := s.header
	h.Deltas = true
	if err := disk.WriteHeader(s.fs, s.dir, h); err != nil {
		return err
	}
	s.header = h
	return nil
}

package blockstore

import "github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"

// Upgrade durably changes the directory to format 3, in which a checkpoint stores only the changed blocks of a
// leaf. Releases that do not support level.Deltas refuse the directory from then on. It converts no data, and does
// nothing if the directory already has that format or a later one. After an error the store keeps working in the old
// format, and the call can be repeated.
func (s *Store) Upgrade() error { return s.upgrade(false) }

// AllowSeals is like Upgrade, for format 4. Its files are those of format 3, but releases that do not support
// level.Moves refuse it. They would serve a volume that a group's state marks as sealed.
func (s *Store) AllowSeals() error { return s.upgrade(true) }

func (s *Store) upgrade(seals bool) error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.ready(); err != nil {
		return err
	}
	h := s.header
	h.Deltas, h.Seals = true, h.Seals || seals
	if h == s.header {
		return nil
	}
	if err := disk.WriteHeader(s.fs, s.dir, h); err != nil {
		return err
	}
	s.header = h
	return nil
}

package reservation

// Restored returns the state to use after a metadata restore, with a version of at least above. z is the latest SANITIZE that
// is known, or nil if that has ended. It counts as failed. Restored does not modify s.
func (s *State) Restored(above uint64, z *Sanitize) *State {
	if z != nil {
		z = &Sanitize{ID: z.ID, Size: z.Size, Failed: true}
	}
	next := s.WithSanitize(z)
	next.Version = max(next.Version, above)
	return next
}

// RestoredSince reports whether the metadata was restored between a version and s. Only a restore raises the upper half.
func (s *State) RestoredSince(version uint64) bool { return s.Version>>32 > version>>32 }

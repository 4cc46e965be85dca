package reservation

// Restored returns the state to use after a metadata restore, with a version of at least above. z is the latest SANITIZE that
// is known, or nil if that has ended. It does not modify s.
//
// z may have ended unnoticed, and hosts may have written since. So it is never resumed: it counts as failed, and allows EXIT
// FAILURE MODE. Its new id ends the claim of the gateway that is running it.
func (s *State) Restored(above uint64, z *Sanitize) *State {
	next := *s
	next.Version = max(s.Version+1, above)
	next.Sanitize = nil
	if z != nil {
		failed := *z
		failed.ID = next.Version
		failed.Failed = true
		failed.Exit = true
		next.Sanitize = &failed
	}
	return &next
}

// RestoredSince reports whether the metadata was restored between a version and s. Only a restore raises the upper half.
func (s *State) RestoredSince(version uint64) bool { return s.Version>>32 > version>>32 }

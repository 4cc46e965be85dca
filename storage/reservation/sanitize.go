package reservation

// Sanitize is a SANITIZE that the previous release has begun and not finished. This one neither starts nor
// continues one. The volume is only partly overwritten, so commands fail until an administrator accepts it. A host that
// polls for the end of the SANITIZE would otherwise conclude that it has succeeded.
type Sanitize struct {
	// ID is the version of the state that the SANITIZE began with, and Size the size of the volume in bytes. That release
	// needs both.
	ID   uint64 `json:"id"`
	Size int64  `json:"size"`
	// Failed is unset while a gateway of that release may still finish the work.
	Failed bool `json:"failed,omitempty"`
}

// Runs reports whether a SANITIZE is in progress.
func (z *Sanitize) Runs() bool { return z != nil && !z.Failed }

// WithSanitize returns the next state, with z, which may be nil. It does not modify s.
func (s *State) WithSanitize(z *Sanitize) *State {
	next := *s
	next.Version++
	next.Sanitize = z
	return &next
}

package reservation

// SanitizeInitiator is the initiator name under which gateways access the medium for a SANITIZE. It is not a valid
// iSCSI name.
const SanitizeInitiator = "sanitize"

// Sanitize is a SANITIZE that is in progress or has failed (SBC-4 4.11). It belongs to the logical unit. The gateway
// that executes it holds the claim and periodically records its progress, so that another gateway can resume it.
type Sanitize struct {
	// ID is the version of the state that the SANITIZE began with.
	ID uint64 `json:"id"`
	// Passes is how often the whole medium is overwritten; with 0 it is unmapped. Each logical block is filled with
	// Pattern, inverted on every second pass if Invert is set. Size is the size of the medium in bytes.
	Passes  uint8  `json:"passes,omitempty"`
	Pattern []byte `json:"pattern,omitempty"`
	Invert  bool   `json:"invert,omitempty"`
	Size    int64  `json:"size"`
	// Exit allows EXIT FAILURE MODE after a failure (AUSE).
	Exit bool `json:"exit,omitempty"`
	// Done is the number of bytes known to be done, summed over all passes.
	Done   int64 `json:"done,omitempty"`
	Failed bool  `json:"failed,omitempty"`
	// Claim increases each time a gateway takes over. Port is the relative target port of the gateway that holds the
	// claim, and Beat counts its reports.
	Claim uint64 `json:"claim"`
	Port  uint16 `json:"port"`
	Beat  uint64 `json:"beat,omitempty"`
}

// Total returns the number of bytes to process, summed over all passes.
func (z *Sanitize) Total() int64 { return int64(max(z.Passes, 1)) * z.Size }

// Runs reports whether a SANITIZE is in progress.
func (z *Sanitize) Runs() bool { return z != nil && !z.Failed }

// Order returns the operation of z without its progress and its claim, or nil if z is nil.
func (z *Sanitize) Order() *Sanitize {
	if z == nil {
		return nil
	}
	return &Sanitize{ID: z.ID, Passes: z.Passes, Pattern: z.Pattern, Invert: z.Invert, Size: z.Size}
}

// sanitize is SANITIZE (SBC-4 5.34), and the reports of gateways about one.
func (s *State) sanitize(r *Request) Status {
	z := s.Sanitize
	switch r.Action {
	case SanitizeBegin, SanitizeExit:
		switch {
		case !s.Allows(r.Nexus, Write):
			return Conflict
		case z.Runs():
			return Sanitizing
		case r.Action == SanitizeExit && z != nil && !z.Exit:
			return InvalidFieldInCDB
		case r.Action == SanitizeExit:
			s.Sanitize = nil
			return Good
		}
		next := *r.Sanitize
		next.ID = s.Version + 1
		next.Done = 0
		next.Failed = false
		next.Claim = 1
		next.Port = r.Nexus.Port
		next.Beat = 0
		s.Sanitize = &next
		return Good
	}
	if !z.Runs() || z.ID != r.Sanitize.ID || z.Claim != r.Sanitize.Claim {
		return Conflict
	}
	next := *z
	s.Sanitize = &next
	if r.Action == SanitizeClaim {
		next.Claim = z.Claim + 1
		next.Port = r.Nexus.Port
		return Good
	}
	next.Beat++
	next.Done = max(z.Done, r.Sanitize.Done)
	next.Failed = r.Sanitize.Failed
	if next.Done >= next.Total() {
		s.Sanitize = nil
	}
	return Good
}

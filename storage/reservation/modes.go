package reservation

// Settings are the fields of the Control mode page that hosts can change (SPC-4 7.5.8), one bit each.
type Settings byte

// The settings.
const (
	DescriptorSense Settings = 1 << iota // D_SENSE: sense data in descriptor format
	WriteProtect                         // SWP: the medium is write protected
)

// Modes are the settings of a logical unit, shared by all nexuses. A reset reverts Now to Saved.
type Modes struct {
	Now   Settings `json:"now,omitempty"`
	Saved Settings `json:"saved,omitempty"`
}

// selectModes is MODE SELECT (SPC-4 6.11). The other nexuses are notified of a change.
func (s *State) selectModes(r *Request) Status {
	if !s.Allows(r.Nexus, Write) {
		return Conflict
	}
	if s.Modes.Now != r.Settings {
		s.add(Event{Attention: ModesChanged, Everybody: true, By: r.Nexus})
	}
	s.Modes.Now = r.Settings
	if r.Save {
		s.Modes.Saved = r.Settings
	}
	return Good
}

// protects reports whether next is write protected and s is not.
func (s *State) protects(next *State) bool {
	return next.Modes.Now&^s.Modes.Now&WriteProtect != 0
}

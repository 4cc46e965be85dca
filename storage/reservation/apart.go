package reservation

import (
	"encoding/json"
	"slices"
)

// Apart splits the registrations for older releases, which reject registrations that differ only in their target. Those
// releases accept first, which includes the reservation holder.
func (s *State) Apart() (first, others []Registration) {
	for _, r := range s.Registrations {
		last := len(first) - 1
		switch {
		case last < 0 || !twins(first[last].Nexus, r.Nexus):
			first = append(first, r)
		case r.Nexus == s.Holder:
			others = append(others, first[last])
			first[last] = r
		default:
			others = append(others, r)
		}
	}
	return first, others
}

// twins reports whether a and b are equal apart from their target.
func twins(a, b Nexus) bool {
	a.Target = ""
	return a.Is(b)
}

// Join merges the two results of Apart.
func Join(first, others []Registration) []Registration {
	if len(others) == 0 {
		return first
	}
	all := slices.Concat(first, others)
	slices.SortFunc(all, func(a, b Registration) int { return a.compare(b.Nexus) })
	return all
}

// plain is a State without methods.
type plain State

// stored is the stored form of a State.
type stored struct {
	plain
	Others []Registration `json:"other_registrations,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (s State) MarshalJSON() ([]byte, error) {
	out := stored{plain: plain(s)}
	out.Registrations, out.Others = s.Apart()
	return json.Marshal(out)
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *State) UnmarshalJSON(b []byte) error {
	var in stored
	if err := json.Unmarshal(b, &in); err != nil {
		return err
	}
	*s = State(in.plain)
	s.Registrations = Join(in.Registrations, in.Others)
	return nil
}

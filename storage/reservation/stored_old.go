package reservation

import (
	"encoding/json"
	"slices"
)

// Releases up to 0.6.0 store and send the registrations in two lists, because the first release rejected two that differ
// only in their target. All later ones also accept a single list.

// Join merges the two lists of registrations.
func Join(first, others []Registration) []Registration {
	if len(others) == 0 {
		return first
	}
	all := slices.Concat(first, others)
	slices.SortFunc(all, func(a, b Registration) int { return a.compare(b.Nexus) })
	return all
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *State) UnmarshalJSON(b []byte) error {
	type plain State // without this method
	var in struct {
		plain
		Others []Registration `json:"other_registrations"`
	}
	if err := json.Unmarshal(b, &in); err != nil {
		return err
	}
	*s = State(in.plain)
	s.Registrations = Join(in.Registrations, in.Others)
	return nil
}

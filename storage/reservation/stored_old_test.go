package reservation

import (
	"encoding/json"
	"reflect"
	"testing"
)

// Registrations that differ only in their target are read from one list, and from the two of release 0.6.0.
func TestTwoLists(t *testing.T) {
	s := steps(t, &State{}, reg(targets[0], 1), reg(targets[1], 2), reg(nexusB, 3))
	first := *s
	first.Registrations = []Registration{s.Registrations[1], s.Registrations[2]}
	apart := struct {
		State
		Others []Registration `json:"other_registrations"`
	}{first, s.Registrations[:1]}

	for _, stored := range []any{s, apart} {
		j, err := json.Marshal(stored)
		if err != nil {
			t.Fatal(err)
		}
		var back State
		if err := json.Unmarshal(j, &back); err != nil || !reflect.DeepEqual(&back, s) {
			t.Errorf("stored as %s, read as %+v, %v", j, back, err)
		}
	}
}

package catalog

import (
	"encoding/json"
	"testing"
)

// TestStoredMoveOutcome: the seals of a move count unless its record shows that it never switched. Releases up to 0.5.0
// have stored that only in the text of the failure.
func TestStoredMoveOutcome(t *testing.T) {
	for record, gaveUp := range map[string]bool{
		`{"id":7,"state":"failed","failure":"the metadata was restored"}`:            false,
		`{"id":7,"state":"failed","failure":"other words","may_have_switched":true}`: false,
		`{"id":7,"state":"running"}`:                           false,
		`{"id":7,"state":"failed","failure":"a disk is full"}`: true,
		`{"id":7,"state":"canceled"}`:                          true,
	} {
		var v VolumeRecord
		if err := json.Unmarshal([]byte(record), &v.Move); err != nil {
			t.Fatal(err)
		}
		if got := v.gaveUp(7); got != gaveUp {
			t.Errorf("gaveUp is %v for %s", got, record)
		}
	}
}

package adminapi

import "testing"

func TestParseEvery(t *testing.T) {
	const day = 24 * 3600
	for text, want := range map[string][2]uint64{
		"90m": {5400}, "1h30m": {5400}, "2d": {2 * day}, "1w": {7 * day}, "1mo": {30 * day, 1}, "12mo": {360 * day, 12},
		"0w": {}, "mo": {}, "1.5w": {}, "-1mo": {}, "99999999999w": {}, "1": {},
	} {
		seconds, months, err := ParseEvery(text)
		if got := [2]uint64{seconds, uint64(months)}; got != want || (err != nil) != (want[0] == 0) {
			t.Errorf("%s: %v, %v, want %v", text, got, err, want)
		}
	}
}

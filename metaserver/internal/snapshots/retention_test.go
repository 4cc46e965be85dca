package snapshots

import (
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"24h,7d,4w": "24h,7d,4w", " 12MO, 10 ": "10,12mo", "200": "200",
		"": "not a retention rule", "0": "not a retention rule", "-1d": "not a retention rule", "7": "7", "7 d": "not a retention rule", "30m": "not a retention rule", "1d,": "not a retention rule", "99999999999h": "not a retention rule",
		"1d,2d": "two rules", "168h,33d": "limit per schedule is 200",
	} {
		k, err := parseRetention(text)
		if err == nil && k.String() != want || err != nil && (!strings.Contains(err.Error(), want) || !strings.Contains(want, " ")) {
			t.Errorf("%q: %v, %v, want %s", text, k, err, want)
		}
	}
}

// after returns the snapshots that are left after hourly ones, each followed by the deletion of the old ones.
func after(k Retention, taken []time.Time, first time.Time, hours int) []time.Time {
	for h := range hours {
		all := append(taken, first.Add(time.Duration(h)*time.Hour)) //nolint:gocritic // taken is made anew
		taken = nil
		for i, stays := range k.retained(all, new(Schedule).uncounted) {
			if stays {
				taken = append(taken, all[i])
			}
		}
	}
	return taken
}

func TestStay(t *testing.T) {
	monday := time.Date(2026, 11, 2, 0, 0, 0, 0, time.UTC)
	text := func(all []time.Time) (s string) {
		for _, t := range all {
			s += t.Format("Jan2/15 ")
		}
		return s
	}
	k, _ := parseRetention("2h,3d,3w,2mo")
	left := after(k, nil, monday, 45*24+3)
	if got, want := text(left), "Nov30/23 Dec6/23 Dec13/23 Dec15/23 Dec16/23 Dec17/01 Dec17/02 "; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	for _, years := range []int{-20, 20} { // a clock that jumps takes one period of each rule, and no more
		if got := after(k, left, monday.AddDate(years, 0, 0), 1); len(got) < 4 || got[len(got)-1].Year() != 2026+years {
			t.Errorf("%d years off: %s", years, text(got))
		}
	}
	if got := after(Retention{}, nil, monday, 5); text(got) != "Nov2/04 " {
		t.Errorf("without rules: %s", text(got))
	}
}

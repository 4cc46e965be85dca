package topology

import (
	"testing"
	"time"
)

func TestRecentCommits(t *testing.T) {
	var r recentCommits
	now := time.Unix(1, 0)
	for n, step := range []struct {
		after        time.Duration
		commit, rise uint64
	}{
		{0, 100, 0}, // the first report does not tell how old its entries are
		{inFlightFor / 2, 110, 10},
		{inFlightFor / 2, 130, 30},
		{inFlightFor / 2, 130, 20},
		{inFlightFor / 2, 120, 0}, // a leader that has restarted
		{2 * inFlightFor, 500, 0},
		{inFlightFor / 2, 510, 10},
	} {
		now = now.Add(step.after)
		r.add(step.commit, now)
		if got := r.rise(now); got != step.rise {
			t.Errorf("report %d: a rise of %d, want %d", n, got, step.rise)
		}
	}
	if got := r.rise(now.Add(inFlightFor)); got != 0 {
		t.Errorf("a rise of %d without further reports", got)
	}
}

package e2e

import (
	"testing"
	"time"
)

// TestStallLog checks that only long delays are discounted, and only where they overlap the measurement.
func TestStallLog(t *testing.T) {
	var s stallLog
	zero := time.Now().Add(-time.Hour)
	ms := func(n int) time.Time { return zero.Add(time.Duration(n) * time.Millisecond) }
	s.advance(ms(0), ms(50))
	s.advance(ms(250), ms(300))   // 200 ms late: no stall
	s.advance(ms(1300), ms(1350)) // a stall from 300 to 1300
	s.advance(ms(1351), ms(2000)) // this probe is still running
	for _, c := range []struct{ from, to, want int }{
		{0, 300, 0}, {0, 1500, 1000}, {500, 700, 200}, {1000, 1900, 300}, {1400, 1900, 0}, {1200, 2500, 600}, {0, 100_000, 30_000},
	} {
		if got := s.between(ms(c.from), ms(c.to)); got != time.Duration(c.want)*time.Millisecond {
			t.Errorf("from %d ms to %d ms: %v of stalls, want %d ms", c.from, c.to, got, c.want)
		}
	}
}

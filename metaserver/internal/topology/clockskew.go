package topology

import "time"

// clockSkew estimates the difference between a node's clock and the local one from recent heartbeats. A heartbeat is
// delayed, and carries an old time, if its sender had to find the active metaserver, so the smallest difference counts.
type clockSkew struct {
	last [3]time.Duration
	next int
	// at is the time in the last heartbeat.
	at time.Time
}

// add records a heartbeat that carried the time at and arrived at now. A zero at counts as no difference.
// The retries of a heartbeat carry the same time, and count once.
func (s *clockSkew) add(at, now time.Time) {
	if !at.IsZero() && at.Equal(s.at) {
		return
	}
	s.at = at
	d := time.Duration(0)
	if !at.IsZero() {
		// Compare the wall clocks, not the monotonic ones.
		d = at.Round(0).Sub(now.Round(0))
	}
	s.last[s.next%len(s.last)] = d
	s.next++
}

// value returns the smallest difference, or 0 until enough heartbeats have arrived.
func (s *clockSkew) value() time.Duration {
	least := s.last[0]
	for _, d := range s.last[1:] {
		if d.Abs() < least.Abs() {
			least = d
		}
	}
	return least
}

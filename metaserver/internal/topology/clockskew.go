package topology

import "time"

// clockSkew is the difference between a node's clock and the own one, over the last heartbeats. A heartbeat is delayed,
// and carries an old time, when its sender had to look for the active metaserver. So the least difference counts.
type clockSkew struct {
	last [3]time.Duration
	next int
}

// add records a heartbeat that carried the time at and came at now; a zero at counts as no difference.
func (s *clockSkew) add(at, now time.Time) {
	d := time.Duration(0)
	if !at.IsZero() {
		// The wall clocks are compared, not the monotonic ones.
		d = at.Round(0).Sub(now.Round(0))
	}
	s.last[s.next%len(s.last)] = d
	s.next++
}

// value returns the least difference, 0 until enough heartbeats came.
func (s *clockSkew) value() time.Duration {
	least := s.last[0]
	for _, d := range s.last[1:] {
		if d.Abs() < least.Abs() {
			least = d
		}
	}
	return least
}

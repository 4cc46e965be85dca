package takeover

import (
	"slices"
	"time"
)

const (
	// WaitMax is how long hosts wait for a voter before the other takes over. After an outage of 3 s, streams reconnect within 5 s.
	WaitMax = 6 * time.Second
	// Shorter waits have the same effect if they fill more than half of waitWindow.
	waitWindow = 20 * time.Second
	// waitMin is the shortest wait that counts. A busy disk causes shorter ones.
	waitMin = 1500 * time.Millisecond
	// waitTTL is how long a reported wait is taken to continue.
	waitTTL = time.Second
)

// Waits has the recent times in which hosts have waited in the copysets that two chunkservers share. The zero value has none.
type Waits struct {
	// periods are in order, and do not overlap. longest is the longest single wait that was reported within waitTTL.
	periods []period
	longest period
}

type period struct{ from, to time.Time }

// after returns the length of the part that is not before start.
func (p period) after(start time.Time) time.Duration {
	return max(min(p.to.Sub(p.from), p.to.Sub(start)), 0)
}

// Add records a report that hosts have been waiting for d. now never decreases.
func (w *Waits) Add(d time.Duration, now time.Time) {
	if d < waitMin {
		return
	}
	next := period{now.Add(-d), now}
	if d >= w.longest.after(time.Time{}) || now.Sub(w.longest.to) > waitTTL {
		w.longest = next
	}
	for n := len(w.periods); n > 0 && !w.periods[n-1].to.Before(next.from); n-- {
		if from := w.periods[n-1].from; from.Before(next.from) {
			next.from = from
		}
		w.periods = w.periods[:n-1]
	}
	w.periods = append(slices.DeleteFunc(w.periods, func(p period) bool { return now.Sub(p.to) > waitWindow }), next)
}

// Waiting reports whether hosts wait now. w may be nil.
func (w *Waits) Waiting(now time.Time) bool {
	return w != nil && len(w.periods) > 0 && now.Sub(w.periods[len(w.periods)-1].to) <= waitTTL
}

// TooLong reports whether hosts wait now, and have waited long enough for a takeover. The time before start does not count.
func (w *Waits) TooLong(start, now time.Time) bool {
	if !w.Waiting(now) {
		return false
	}
	if window := now.Add(-waitWindow); start.Before(window) {
		start = window
	}
	var sum time.Duration
	for _, p := range w.periods {
		sum += p.after(start)
	}
	return w.longest.after(start) >= WaitMax || sum > waitWindow/2
}

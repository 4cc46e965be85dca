package takeover

import (
	"testing"
	"time"
)

// TestWaits repeats a wait and a pause for a minute, with five reports a second.
func TestWaits(t *testing.T) {
	const s, step, never = time.Second, 200 * time.Millisecond, 0
	for name, c := range map[string]struct{ wait, pause, start, tooLongAt time.Duration }{
		"one long wait":                     {wait: time.Minute, tooLongAt: 6 * s},
		"the survivor is ready later":       {wait: time.Minute, start: 10 * s, tooLongAt: 16 * s},
		"a very slow disk":                  {wait: 2 * s, tooLongAt: 11600 * time.Millisecond},
		"a slow disk":                       {wait: s, tooLongAt: never},
		"outages for most of the time":      {wait: 4 * s, pause: 2 * s, tooLongAt: 14200 * time.Millisecond},
		"outages for half of the time":      {wait: 5 * s, pause: 5 * s, tooLongAt: never},
		"short outages, however many occur": {wait: 1200 * time.Millisecond, pause: 400 * time.Millisecond, tooLongAt: never},
	} {
		var w Waits
		var got time.Duration
		began := time.Unix(1000, 0)
		for at := step; at <= time.Minute && got == 0; at += step {
			if d := (at-step)%(c.wait+c.pause) + step; d <= c.wait {
				w.Add(d, began.Add(at))
			}
			if w.TooLong(began.Add(c.start), began.Add(at)) {
				got = at
			}
		}
		if got != c.tooLongAt {
			t.Errorf("%s: too long after %v, want %v", name, got, c.tooLongAt)
		}
		if w.TooLong(began, began.Add(time.Minute+2*waitTTL)) {
			t.Errorf("%s: too long although no host waits any more", name)
		}
	}
}

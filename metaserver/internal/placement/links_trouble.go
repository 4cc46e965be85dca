package placement

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A half-broken link works for a moment after each new connection, and a flapping one between its outages. So a link's trouble is
// the span of the reports that call it broken, without a longer gap than troubleGap.

// troubleGap is longer than a new stream takes to become late, and to be reported.
const troubleGap = 4 * time.Second

// Trouble is the recent history of the link between two chunkservers.
type Trouble struct {
	// Present is true until the link has worked for troubleGap, and Broken only while the last report of one end says so.
	Present, Broken bool
	// For is how long the trouble has lasted, as far as the heartbeats of one end cover it and the other end has not restarted.
	// It is 0 unless Broken is true.
	For time.Duration
	// Last is when the link was last reported as broken, or zero.
	Last time.Time
}

// noteTrouble adds the broken links of the daemon's latest report.
func (d *daemonLinks) noteTrouble(now time.Time) {
	for _, b := range d.broken {
		if b.Relayed {
			continue
		}
		if d.trouble == nil {
			d.trouble = map[layout.ChunkserverID]span{}
		}
		s := d.trouble[b.To]
		if now.Sub(s.to) > troubleGap {
			s.from = now.Add(-b.For)
		}
		s.to = now
		d.trouble[b.To] = s
	}
}

// troubled reports whether the daemon's link to a chunkserver has trouble.
func (d *daemonLinks) troubled(to layout.ChunkserverID, now time.Time) bool {
	return now.Sub(d.trouble[to].to) <= troubleGap
}

// Trouble returns the trouble of a link, in either direction.
func (t *Links) Trouble(a, b layout.ChunkserverID, now time.Time) Trouble {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.trouble(a, b, now)
}

func (t *Links) trouble(a, b layout.ChunkserverID, now time.Time) (out Trouble) {
	for _, ends := range [][2]layout.ChunkserverID{{a, b}, {b, a}} {
		d := t.daemons[Daemon{Chunkserver: ends[0]}]
		if d == nil {
			continue
		}
		s := d.trouble[ends[1]]
		if s.to.After(out.Last) {
			out.Last = s.to
		}
		if !d.troubled(ends[1], now) {
			continue
		}
		out.Present = true
		if s.to.Equal(d.beats.to) && now.Sub(s.to) <= gapMax {
			out.Broken = true
			sameRun := span{to: now}
			if other := t.daemons[Daemon{Chunkserver: ends[1]}]; other != nil {
				sameRun.from = other.started
			}
			out.For = max(out.For, overlap(s, d.beats, sameRun))
		}
	}
	return out
}

// RestMax is the longest time for which a learner's link must have worked before it votes again. Trouble is remembered for as long.
const RestMax = 8 * time.Minute

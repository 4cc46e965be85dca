package placement

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// doubtFor is how long a link is in doubt after it was reported as broken. A half-broken one works for a moment after each new
	// connection, and this is longer than the new stream takes to become late, and to be reported.
	doubtFor = 4 * time.Second
	// RestMax is the longest time for which a learner's link must have worked before it votes again. A break is remembered for as long.
	RestMax = 8 * time.Minute
)

// noteBroken records the broken links of the daemon's latest report.
func (d *daemonLinks) noteBroken(now time.Time) {
	for _, b := range d.broken {
		if b.Relayed {
			continue
		}
		if d.brokenAt == nil {
			d.brokenAt = map[layout.ChunkserverID]time.Time{}
		}
		d.brokenAt[b.To] = now
	}
}

// doubts reports whether the daemon's link to a chunkserver is in doubt.
func (d *daemonLinks) doubts(to layout.ChunkserverID, now time.Time) bool {
	return now.Sub(d.brokenAt[to]) <= doubtFor
}

// LastBroken returns when either end has last reported a link as broken, or zero, and whether that is in its latest report.
func (t *Links) LastBroken(a, b layout.ChunkserverID, now time.Time) (last time.Time, still bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastBroken(a, b, now)
}

func (t *Links) lastBroken(a, b layout.ChunkserverID, now time.Time) (last time.Time, still bool) {
	for _, ends := range [][2]layout.ChunkserverID{{a, b}, {b, a}} {
		if d := t.daemons[Daemon{Chunkserver: ends[0]}]; d != nil {
			at := d.brokenAt[ends[1]]
			still = still || at.Equal(d.beats.to) && now.Sub(at) <= gapMax
			if at.After(last) {
				last = at
			}
		}
	}
	return last, still
}

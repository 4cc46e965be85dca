package diskspace

import "time"

// soonEvery is the interval between attempts to reclaim space while writes wait. laterEvery applies once they are
// rejected.
const soonEvery, laterEvery = 500 * time.Millisecond, 10 * time.Second

// limit tracks how long the free space has been below a threshold. The zero value is above it.
//
//	free space suffices ──► Open ─────────────── free space suffices ◄──────────┐
//	                         │ it does not: space is reclaimed                  │
//	                         ▼                                                  │
//	                        Low ─── a wait ───► Full ── more is reclaimable, ───┤
//	                         ▲                          and it would be enough  │
//	                         └──────────────────────────────────────────────────┘
type limit struct {
	low   bool
	since time.Duration // when writes began to wait
	tried time.Duration // when reclaiming was last requested
	// best is the most space that reclaiming would have left above the threshold, in bytes, since it last would not
	// have been enough. Overwrites do not change it, so they do not restart the wait.
	best int64
}

// poll returns the verdict, and whether space should be reclaimed. free is the space above the threshold, which may be
// negative, and pending the reclaimable space, in bytes. Writes wait for the given time before they are rejected.
func (l *limit) poll(now time.Duration, free, pending int64, wait time.Duration) (v Verdict, reclaim bool) {
	if free >= 0 {
		l.low = false
		return Open, false
	}
	reclaimed := free + pending
	enough := reclaimed >= 0
	fresh := !l.low || enough && reclaimed > l.best
	l.low = true
	if fresh {
		l.since = now
	}
	if fresh || !enough {
		l.best = reclaimed
	}
	v, every := Low, soonEvery
	if now-l.since >= wait {
		v, every = Full, laterEvery // a raft snapshot or a reader may be pinning the space
	}
	reclaim = fresh || enough && now-l.tried >= every
	if reclaim {
		l.tried = now
	}
	return v, reclaim
}

package defrag

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
)

const (
	// busyRequests is the number of requests per second from which on the disk is busy. busyWindow is the least time
	// over which they are counted, and busyPause the wait of the compactor then.
	busyRequests = 50
	busyWindow   = 200 * time.Millisecond
	busyPause    = time.Second
	// yieldFactor: when requests came in during a step, the compactor rests so many times as long as the step took.
	// yieldMax bounds that rest.
	yieldFactor = 9
	yieldMax    = 5 * time.Second
)

// pace sets the speed of the compactor.
type pace struct {
	max   int64
	yield *throttle.Throttle
	// measured is the number of requests that had been counted at the time at, and load the result then.
	measured uint64
	at       time.Time
	load     bool
}

// busy tells whether the disk has too much to do for others.
func (p *pace) busy(now time.Time, requests uint64) bool {
	took := now.Sub(p.at)
	if took >= busyWindow {
		// It is not known when the requests of a long time came: they count as those of the last second.
		p.load = float64(requests-p.measured) > busyRequests*min(took.Seconds(), busyPause.Seconds())
		p.measured, p.at = requests, now
	}
	return p.load
}

// pause returns how long to wait after a step of so many bytes that took that long.
func (p *pace) pause(now time.Time, bytes int64, took time.Duration, requests uint64) time.Duration {
	wait := p.yield.Rest(now, took, yieldMax, requests)
	if bytes > 0 {
		wait = max(wait, throttle.Lasts(bytes, p.max)-took)
	}
	return wait
}

package defrag

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
)

const (
	// The disk is busy above busyRequests requests per second, measured over at least busyWindow. The defragmenter then
	// waits for busyPause.
	busyRequests = 50
	busyWindow   = 200 * time.Millisecond
	busyPause    = time.Second
	// Under host load, the defragmenter pauses for yieldFactor times the duration of each step, up to yieldMax.
	yieldFactor = 9
	yieldMax    = 5 * time.Second
)

// pace controls the defragmenter's speed.
type pace struct {
	max   int64
	yield *throttle.Throttle
	// measured is the request count at time at, and load is whether the disk was busy then.
	measured uint64
	at       time.Time
	load     bool
}

// busy reports whether the request rate is too high for defragmentation.
func (p *pace) busy(now time.Time, requests uint64) bool {
	took := now.Sub(p.at)
	if took >= busyWindow {
		// The arrival times within a long interval are unknown, so all its requests count towards the last second.
		p.load = float64(requests-p.measured) > busyRequests*min(took.Seconds(), busyPause.Seconds())
		p.measured, p.at = requests, now
	}
	return p.load
}

// pause returns how long to wait after a step that moved bytes in took.
func (p *pace) pause(now time.Time, bytes int64, took time.Duration, requests uint64) time.Duration {
	wait := p.yield.Pause(now, took, yieldMax, requests)
	if bytes > 0 {
		wait = max(wait, throttle.TransferTime(bytes, p.max)-took)
	}
	return wait
}

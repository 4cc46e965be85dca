package scrub

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
)

const (
	// rateMin is the minimum read rate of a pass, in bytes per second, unless Config.RateMax is lower.
	rateMin = 1 << 20
	// A pass should finish within paceNumerator/paceDenominator of the interval.
	paceNumerator, paceDenominator = 9, 10
	// Under host load, the scrub pauses for yieldFactor times the duration of each read, up to yieldMax.
	yieldFactor = 4
	yieldMax    = time.Second
)

// pace controls the speed of a pass.
type pace struct {
	interval time.Duration
	max      int64
	yield    *throttle.Throttle
}

// due returns when a pass should finish.
func (p pace) due(began time.Time) time.Time {
	return began.Add(p.interval / paceDenominator * paceNumerator)
}

// rate returns the read rate, in bytes per second, with at most left bytes remaining.
func (p pace) rate(now time.Time, st *State, left int64) int64 {
	if st.Asked || p.interval == 0 {
		return p.max
	}
	room := p.due(st.Began).Sub(now)
	if room <= 0 {
		return p.max
	}
	need := int64(float64(max(left, 0)) / room.Seconds())
	return min(max(need, rateMin), p.max)
}

// late reports whether a scheduled pass is overdue.
func (p pace) late(now time.Time, st *State) bool {
	return !st.Asked && p.interval > 0 && now.After(p.due(st.Began))
}

// pause returns how long to wait after reading bytes in took. requests is a running count of requests.
func (p pace) pause(rate, bytes int64, took time.Duration, late bool, requests uint64) time.Duration {
	wait := max(throttle.TransferTime(bytes, rate)-took, 0)
	if !late {
		wait = max(wait, p.yield.Pause(time.Now(), took, yieldMax, requests))
	}
	return wait
}

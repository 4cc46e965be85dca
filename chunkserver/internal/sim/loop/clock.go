package loop

import (
	"math"
	"time"
)

// Clock is a drifting clock: it showed Base at the true time Since, and runs at Rate times the true speed.
type Clock struct {
	Since, Base time.Duration
	Rate        float64
}

// At returns the time that the clock shows at a true time.
func (c *Clock) At(now time.Duration) time.Duration {
	return c.Base + time.Duration(float64(now-c.Since)*c.Rate)
}

// True returns the true time at which the clock shows at. The maximum duration means never.
func (c *Clock) True(at time.Duration) time.Duration {
	wait := float64(at-c.Base) / c.Rate
	if wait > math.MaxInt64/2 {
		return math.MaxInt64
	}
	return c.Since + time.Duration(wait) + 1
}

// SetRate changes the clock's speed from now on. At 0 it stands still, and True must not be called.
func (c *Clock) SetRate(now time.Duration, rate float64) {
	c.Since, c.Base, c.Rate = now, c.At(now), rate
}

// Skip moves the clock forward, as after a machine suspend.
func (c *Clock) Skip(now, d time.Duration) { c.Since, c.Base = now, c.At(now)+d }

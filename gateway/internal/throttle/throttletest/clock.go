// Package throttletest provides simulated time for tests of package throttle and its users.
package throttletest

import (
	"slices"
	"time"
)

// Clock is a throttle.Clock that moves only in Advance. The zero value is ready to use, by one goroutine.
type Clock struct {
	now    time.Duration
	alarms []alarm // earliest first
}

type alarm struct {
	at time.Duration
	f  func()
}

// Now implements throttle.Clock.
func (c *Clock) Now() time.Duration { return c.now }

// AfterFunc implements throttle.Clock.
func (c *Clock) AfterFunc(d time.Duration, f func()) {
	i := len(c.alarms)
	for i > 0 && c.alarms[i-1].at > c.now+d {
		i--
	}
	c.alarms = slices.Insert(c.alarms, i, alarm{c.now + d, f})
}

// Advance moves the time by d, and calls each alarm at its time.
func (c *Clock) Advance(d time.Duration) {
	end := c.now + d
	for len(c.alarms) > 0 && c.alarms[0].at <= end {
		a := c.alarms[0]
		c.alarms = c.alarms[1:]
		c.now = max(c.now, a.at)
		a.f()
	}
	c.now = end
}

// Stall moves the time by d without calling alarms, as in a stopped process.
func (c *Clock) Stall(d time.Duration) { c.now += d }

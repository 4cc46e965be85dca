package testcluster

import (
	"cmp"
	"sync"
	"time"
	"unsafe"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// SetClock steps the machine's wall clock, so that it is ahead of the true time by d, or behind it if d is negative. The
// machine's monotonic clock is not affected. The step outlasts a power failure.
//
// The wrong time reaches certificates, heartbeats, tokens, snapshots, backup ids and the audit log. Logs and events keep the true one.
func (m *Machine) SetClock(d time.Duration) { m.ahead.Store(int64(d)) }

// ClockAhead returns the last argument of SetClock.
func (m *Machine) ClockAhead() time.Duration { return time.Duration(m.ahead.Load()) }

// Now returns what time.Now would return on the machine: its wall time, with a monotonic reading.
func (m *Machine) Now() time.Time {
	now := time.Now()
	return withMonotonic(now.Add(m.ClockAhead()), time.Duration(now.UnixNano()))
}

// withMonotonic returns a wall time with a monotonic reading. Virtual time has none, and no function of package time moves
// only one of the two. The layout is that of time.Time; TestSetClock fails if it changes.
func withMonotonic(wall time.Time, monotonic time.Duration) time.Time {
	const (
		hasMonotonic   = 1 << 63
		nanosecondBits = 30
		from1885To1970 = 2682288000
	)
	parts := (*struct {
		wall      uint64
		monotonic int64
	})(unsafe.Pointer(&wall)) //nolint:gosec // see above
	parts.wall = hasMonotonic | uint64(wall.Unix()+from1885To1970)<<nanosecondBits | uint64(wall.Nanosecond())
	parts.monotonic = int64(monotonic)
	return wall
}

// Freeze is Partition, and also stops the clock of the machine's leases and raft timers, until Cluster.Heal. That prolongs the
// moment at which a virtual machine resumes: it serves hosts, and has yet to learn that any time has passed.
func (m *Machine) Freeze() {
	m.Partition()
	m.leaseClock.setStopped(true)
}

// stoppableClock is a monotonic clock. The zero value runs.
type stoppableClock struct {
	mu sync.Mutex
	// stoppedAt is zero while it runs, and lost is the length of its earlier stops.
	stoppedAt time.Time
	lost      time.Duration
}

func (c *stoppableClock) now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.stoppedAt, time.Now()).Sub(simnet.Start) - c.lost + 1 // a clock never shows 0
}

func (c *stoppableClock) setStopped(stopped bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.stoppedAt.IsZero() {
		c.lost += time.Since(c.stoppedAt)
	}
	c.stoppedAt = time.Time{}
	if stopped {
		c.stoppedAt = time.Now()
	}
}

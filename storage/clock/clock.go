// Package clock provides a monotonic clock that keeps running while the machine is suspended, like CLOCK_BOOTTIME.
//
// Go's clock (CLOCK_MONOTONIC) stops during a suspend, so an expired lease would look valid afterwards. Reading
// CLOCK_BOOTTIME costs a system call of 0.1 µs to 4 µs each time. This clock instead adds the time spent suspended to
// Go's clock, and queries the kernel for that time again when the cached value is older than fresh:
//
//	processes   run ──┤ frozen                                      ├── run, and ask first
//	devices     run ───────┤ stopped one by one    started again ├─────
//	monotonic   ──────────────────────────────┤ asleep ├──────────────
//
// A cached value never survives a suspend: stopping and restarting the devices takes longer than fresh, and the
// monotonic clock counts that time. Now therefore returns an instant between its call and its return, behind by at most
// fresh. It is never ahead, so a time-limited promise never expires early. Setting the wall clock has no effect. A
// pause that a hypervisor hides from its guest is not detected, so on a virtual machine no guarantee may rest on this
// clock alone.
package clock

import (
	"fmt"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// fresh is how long the kernel's value is cached.
const fresh = time.Millisecond

// Clock is a monotonic clock. It is safe for concurrent use.
type Clock struct {
	running func() time.Duration // time elapsed while the machine was not suspended
	asleep  func() time.Duration // time spent suspended
	last    atomic.Pointer[reading]
}

// reading is a cached value from the kernel: how long the machine had been suspended when running returned at, or slightly
// later.
type reading struct{ at, asleep time.Duration }

// New returns a clock with an arbitrary origin.
func New() *Clock {
	begin := time.Now()
	return start(func() time.Duration { return time.Since(begin) }, asleep)
}

func start(running, asleep func() time.Duration) *Clock {
	c := &Clock{running: running, asleep: asleep}
	c.last.Store(&reading{at: -fresh})
	return c
}

// Now returns the current time, which is never 0.
func (c *Clock) Now() time.Duration {
	at := c.running()
	last := c.last.Load()
	if at-last.at < fresh {
		return at + last.asleep + 1
	}
	asleep := max(c.asleep(), last.asleep) // a slower reading underestimates more
	now := c.running()
	if now-at >= fresh {
		at = last.at // the machine may have been suspended since the reading, so the next call reads again
	}
	c.last.CompareAndSwap(last, &reading{at, asleep}) // fails if another goroutine has read meanwhile
	return now + asleep + 1
}

// asleep returns how long the machine has been suspended since boot, minus the time between the two system calls.
func asleep() time.Duration {
	all := read(unix.CLOCK_BOOTTIME)
	return all - read(unix.CLOCK_MONOTONIC)
}

// read returns one of the kernel's clocks. The call never blocks, so it bypasses the scheduler, which would wake the
// runtime's monitor thread.
func read(id uintptr) time.Duration {
	var t unix.Timespec
	if _, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, id, uintptr(unsafe.Pointer(&t)), 0); errno != 0 {
		panic(fmt.Sprintf("clock: %v", errno)) // every Linux has these clocks
	}
	return time.Duration(t.Nano())
}

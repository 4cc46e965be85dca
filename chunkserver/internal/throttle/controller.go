package throttle

import (
	"math"
	"sync"
	"time"
)

const (
	// window is the least time between two adjustments of the share.
	window = 250 * time.Millisecond
	// slowPerSecond is the rate of slow operations that is tolerated under any load, however light.
	slowPerSecond = 1
	// The level is the binary logarithm of the share. Each adjustment changes it by at most riseMax or fallMax. Above 0
	// it is a reserve, so that a single stall with another cause does not slow the transfers down.
	riseMax, fallMax   = 0.25, 1
	levelMin, levelMax = -12, 0.5
	// levelStart is the level at which transfers begin under load.
	levelStart = -3
	// hostsLinger is how long hosts count as active after an operation. transfersLinger is the same for transfers: a gap
	// between two replicas of one rebuild is not a time without transfers, because other chunkservers continue.
	hostsLinger, transfersLinger = 2 * time.Second, 10 * time.Second
	// Under load, all transfers stop for the first holdLength of each holdEvery. The operations that begin in the hold,
	// but not within holdMargin of its ends, measure the baseline.
	holdEvery, holdLength, holdMargin = 5 * time.Second, 350 * time.Millisecond, 50 * time.Millisecond
	// debtMax is how far a transfer may fall behind its minimum rate for a hold. It catches up afterwards.
	debtMax = time.Second
)

// Class is a kind of operation that hosts wait for. Each has its own baseline, so a change in their mix is not
// mistaken for a change in latency.
type Class uint8

// The classes. Reads and writes are measured by gateways. An append is a follower's write to its log.
const (
	SmallRead Class = iota
	LargeRead
	SmallWrite
	LargeWrite
	SmallAppend
	LargeAppend
	classes
)

// Controller limits the share of time that a chunkserver spends on raft snapshots, so that hosts see at most about twice
// their usual latency. It is safe for concurrent use, and the zero value is ready to use.
//
// The rule, for the median and the 99th percentile of each class:
//
//  1. An operation is slow if it takes more than 1.5 times that quantile of the baseline, or if there is no baseline.
//  2. Half, or 1 %, of the operations may be slow, and at least one per second.
//  3. Every window, the share falls by up to half if any class has too many slow operations, in proportion to the
//     excess. Otherwise it rises by up to a fifth. Without hosts, it is 1.
//  4. No transfer goes slower than its minimum rate.
//  5. While the share is below 1, transfers take short steps. A request that meets a step waits for all of it, so long
//     steps would harm the 99th percentile even at a share of a few percent.
//
// The baseline is measured only while no transfer runs, so it cannot drift up with the delay that transfers cause.
// During a rebuild that is in the holds, which follow the wall clock. All chunkservers therefore hold at the same time,
// which also frees the networks and CPUs that they share.
type Controller struct {
	mu struct {
		sync.Mutex
		classes [classes]class
		level   float64
		// adjusted is the start of the window. limited is set once the share, rather than the minimum rate, has decided a
		// pause in it.
		adjusted time.Time
		limited  bool
		// These are the times of the last operation and of the end of the last step.
		observed, stepped time.Time
		// spoiled is the start of the last hold in which a step ran nevertheless.
		spoiled time.Time
		// free is when all current pauses end.
		free time.Time
	}
}

// Transfer is the state of one raft snapshot. The zero value is one that begins.
type Transfer struct {
	// due is when the next step must begin to keep the minimum rate.
	due time.Time
}

// Observe records an operation that began at began and lasted took. now is the current time.
func (c *Controller) Observe(now time.Time, of Class, began time.Time, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.observed = now
	hold, into := lastHold(began)
	held := into >= holdMargin && into < holdLength-holdMargin && !hold.Equal(c.mu.spoiled)
	k := &c.mu.classes[of]
	if held || began.Sub(c.mu.stepped) > transfersLinger {
		k.learn(now, took)
	} else {
		k.count(took)
	}
}

// Share returns the share of time that transfers may take, at most 1.
func (c *Controller) Share(now time.Time) float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.mu.stepped) > transfersLinger {
		return 1
	}
	return c.shareLocked()
}

func (c *Controller) shareLocked() float64 { return math.Exp2(min(c.mu.level, 0)) }

// Pause returns how long t must pause after a step that ended at now and lasted took. most is the time that the step's
// bytes take at the minimum rate. All transfers together get the share, so their number does not matter. short
// reports whether the next step should be a short one.
func (c *Controller) Pause(t *Transfer, now time.Time, took, most time.Duration) (pause time.Duration, short bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	began := now.Add(-took)
	hosts := now.Sub(c.mu.observed) < hostsLinger
	c.adjustLocked(now, hosts)
	if hold, into := lastHold(now); into >= holdMargin && began.Sub(hold) < holdLength-holdMargin {
		c.mu.spoiled = hold
	}
	c.mu.stepped = now
	if t.due.IsZero() || t.due.After(began) { // time that was gained is not saved up
		t.due = began
	}
	t.due = later(t.due.Add(most), now.Add(-debtMax))
	until := now
	share := c.shareLocked()
	if share < 1 {
		until = later(c.mu.free, began).Add(time.Duration(float64(took) / share))
	}
	if latest := later(t.due, now); until.After(latest) {
		until = latest
	} else {
		c.mu.limited = true
	}
	c.mu.free = until
	if hold, into := lastHold(until); hosts && into < holdLength && hold.Add(holdLength).Sub(t.due) < debtMax {
		until = until.Add(holdLength - into)
	}
	return until.Sub(now), share < 1
}

// adjustLocked sets the level when transfers begin, and after each window.
func (c *Controller) adjustLocked(now time.Time, hosts bool) {
	elapsed := now.Sub(c.mu.adjusted)
	first := now.Sub(c.mu.stepped) > transfersLinger
	if elapsed < window && !first {
		return
	}
	rise, fall := 0.0, 0.0
	for i := range c.mu.classes {
		step := c.mu.classes[i].judge(now, elapsed)
		rise, fall = max(rise, step), max(fall, -step)
	}
	switch {
	case !hosts:
		c.mu.level = levelMax
	case first:
		c.mu.level = levelStart
	case fall == 0:
		c.mu.level = min(c.mu.level+rise, levelMax)
	case c.mu.limited: // at the minimum rate, a lower level would only delay the recovery
		c.mu.level = max(c.mu.level-min(fall, fallMax), levelMin)
	}
	c.mu.adjusted = now
	c.mu.limited = false
}

// lastHold returns the start of the last hold, on the wall clock, and the time since then.
func lastHold(now time.Time) (time.Time, time.Duration) {
	start := now.Truncate(holdEvery)
	return start, now.Sub(start)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

package throttle

import (
	"math"
	"time"
)

// WaitMax is how long a command may wait for a limit: half of the shortest default timeout of common hosts. The caller
// enforces it with Request.Force. It also bounds a bucket's debt to what the bucket earns in that time.
const WaitMax = 15 * time.Second

// SmallWaitMax is WaitMax for a small request, which may renew a lease. With a second for its execution it stays within
// 5 s, half of the time that sanlock allows.
const SmallWaitMax = 4 * time.Second

// bucket is a token bucket. It is open while it has no deficit, and a piece that passes may leave one.
type bucket struct {
	limit float64 // of the volume, in tokens per second; 0 means none
	floor float64 // the lowest rate, whatever the share
	burst float64 // seconds
	share float64
	// assigned is set while share comes from the metaserver. Until then the bucket saves for only one second, or each
	// login on another gateway would bring a new burst.
	assigned bool

	tokens float64 // negative: a deficit
	debt   float64 // taken without waiting; half of the rate repays it

	// For the next Usage.
	waiting, used, returned uint64
	limited                 time.Duration
}

// rate returns the tokens per second.
func (b *bucket) rate() float64 { return max(b.share*b.limit, b.floor) }

func (b *bucket) capacity() float64 {
	if !b.assigned {
		return b.rate()
	}
	return max(b.share*b.limit*b.burst, b.floor)
}

func (b *bucket) debtMax() float64 { return b.rate() * WaitMax.Seconds() }

func (b *bucket) open() bool { return b.tokens >= 0 }

// seconds returns the time in which the bucket earns n tokens.
func (b *bucket) seconds(n float64) float64 {
	if b.limit == 0 {
		return 0
	}
	return n / b.rate()
}

// fill adds the tokens of d.
func (b *bucket) fill(d time.Duration) {
	earned := b.rate() * d.Seconds()
	repaid := min(b.debt, earned/2)
	b.tokens += earned - repaid
	overflow := max(b.tokens-b.capacity(), 0)
	b.tokens -= overflow
	b.debt = max(b.debt-repaid-overflow, 0)
}

// opensIn returns the time until the bucket is open.
func (b *bucket) opensIn() time.Duration {
	deficit := max(-b.tokens, 0)
	return time.Duration(math.Ceil(b.seconds(deficit+min(b.debt, deficit)) * float64(time.Second)))
}

// take takes n tokens from an open bucket.
func (b *bucket) take(n uint64) {
	if b.limit != 0 {
		b.tokens -= float64(n)
		b.used += n
	}
}

// shortfall returns how many of n tokens the bucket lacks.
func (b *bucket) shortfall(n uint64) float64 { return max(float64(n)-max(b.tokens, 0), 0) }

// borrow takes n tokens without causing a deficit. The shortfall becomes debt, as far as that may grow.
func (b *bucket) borrow(n uint64) {
	if b.limit != 0 {
		short := b.shortfall(n)
		b.tokens -= float64(n) - short
		b.debt = min(b.debt+short, b.debtMax())
		b.used += n
	}
}

// canBorrow reports whether all of the shortfall of n tokens would be repaid.
func (b *bucket) canBorrow(n uint64) bool {
	return b.limit == 0 || n == 0 || b.debt+b.shortfall(n) <= b.debtMax()
}

// setLimit sets the limit and the burst. share applies unless one has been assigned. A new bucket starts full.
func (b *bucket) setLimit(limit uint64, burst time.Duration, share float64) {
	fresh := b.limit == 0
	if limit == 0 || fresh {
		*b = bucket{floor: b.floor, waiting: b.waiting}
	}
	b.limit, b.burst = float64(limit), max(burst.Seconds(), 1)
	if !b.assigned {
		b.share = share
	}
	if fresh {
		b.tokens = b.capacity()
	}
	b.clip()
}

// assign applies a share from the metaserver.
func (b *bucket) assign(s Share) {
	if b.limit == 0 || math.IsNaN(s.Fraction) {
		return
	}
	b.share = min(max(s.Fraction, 0), 1)
	b.assigned = true
	b.returned += uint64(b.clip())
	b.tokens += float64(s.Saved)
	b.clip()
}

// clip fits the tokens and the debt to a new rate, and returns the tokens that it drops.
func (b *bucket) clip() (dropped float64) {
	dropped = max(b.tokens-b.capacity(), 0)
	b.tokens -= dropped
	b.debt = min(b.debt, b.debtMax())
	return dropped
}

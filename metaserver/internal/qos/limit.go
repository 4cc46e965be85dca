package qos

import (
	"cmp"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// The ranges and defaults of a Limit. Below the lowest rates, the commands that a host has queued could time out.
const (
	iopsMin, iopsMax                    = 100, 100_000_000
	bandwidthMin, bandwidthMax          = 10 << 20, 1 << 40
	burstMsDefault, burstMsMax          = 1000, 3_600_000
	weightMin, weightDefault, weightMax = 1, 100, 10_000
)

// Limit is the I/O limit and the weight of a volume, as stored in its record. A field is 0 if there is no such limit, or
// if it has its default.
type Limit struct {
	IOPS           uint64 `json:"iops,omitempty"`
	BytesPerSecond uint64 `json:"bytes_per_second,omitempty"`
	BurstMs        uint32 `json:"burst_ms,omitempty"`
	Weight         uint32 `json:"weight,omitempty"`
}

// Limited reports whether l limits a rate.
func (l Limit) Limited() bool { return l.IOPS != 0 || l.BytesPerSecond != 0 }

// WithDefaults returns l with its burst and weight filled in.
func (l Limit) WithDefaults() Limit {
	l.BurstMs, l.Weight = cmp.Or(l.BurstMs, burstMsDefault), cmp.Or(l.Weight, weightDefault)
	return l
}

func (l Limit) burst() time.Duration {
	return time.Duration(l.WithDefaults().BurstMs) * time.Millisecond
}

// Change has new values for the fields of a Limit. A nil field stays as it is.
type Change struct {
	IOPS, BytesPerSecond *uint64
	BurstMs, Weight      *uint32
}

// With returns l after a change. The burst is removed with the last limit.
func (l Limit) With(c Change) (Limit, error) {
	if c == (Change{}) {
		return l, apierr.New(apierr.Invalid, "nothing to change: specify an IOPS limit, a bandwidth limit, a burst or a weight")
	}
	next := Limit{
		IOPS: *cmp.Or(c.IOPS, &l.IOPS), BytesPerSecond: *cmp.Or(c.BytesPerSecond, &l.BytesPerSecond),
		BurstMs: *cmp.Or(c.BurstMs, &l.BurstMs), Weight: *cmp.Or(c.Weight, &l.Weight),
	}
	if next.BurstMs == burstMsDefault {
		next.BurstMs = 0
	}
	if next.Weight == weightDefault {
		next.Weight = 0
	}
	if err := next.check(); err != nil {
		return l, err
	}
	if !next.Limited() {
		if next.BurstMs != 0 && next.BurstMs != l.BurstMs {
			return l, apierr.New(apierr.Invalid, "a burst needs a limit: also specify an IOPS limit or a bandwidth limit")
		}
		next.BurstMs = 0
	}
	return next, nil
}

func (l Limit) check() error {
	outside := func(n, least, most uint64) bool { return n != 0 && (n < least || n > most) }
	switch {
	case outside(l.IOPS, iopsMin, iopsMax):
		return apierr.New(apierr.Invalid, "a limit of %d IOPS is out of range: choose %d to %d, or 0 for no limit", l.IOPS, iopsMin, iopsMax)
	case outside(l.BytesPerSecond, bandwidthMin, bandwidthMax):
		return apierr.New(apierr.Invalid, "a limit of %d bytes per second is out of range: choose 10MiB to 1TiB, or 0 for no limit", l.BytesPerSecond)
	case outside(uint64(l.BurstMs), burstMsDefault, burstMsMax):
		return apierr.New(apierr.Invalid, "a burst of %v is out of range: choose 1s to 1h", l.burst())
	case outside(uint64(l.Weight), weightMin, weightMax):
		return apierr.New(apierr.Invalid, "a weight of %d is out of range: choose %d to %d", l.Weight, weightMin, weightMax)
	}
	return nil
}

// Within returns l with each rate no higher than that of another limit. If there is one, the burst is the default.
func (l Limit) Within(other Limit) Limit {
	if !other.Limited() {
		return l
	}
	lower := func(a, b uint64) uint64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }
	return Limit{IOPS: lower(l.IOPS, other.IOPS), BytesPerSecond: lower(l.BytesPerSecond, other.BytesPerSecond), Weight: l.Weight}
}

// Halved returns a limit for half of l, and for at most half of a rate in bytes per second. Below the lowest bandwidth it
// also limits the commands, as if each had 4 KiB. At the lowest limit it returns l.
func (l Limit) Halved(rate uint64) Limit {
	const block = 4096
	half := min(cmp.Or(l.IOPS*block, l.BytesPerSecond, bandwidthMax), rate) / 2
	if half >= bandwidthMin {
		return Limit{BytesPerSecond: half}
	}
	return Limit{BytesPerSecond: bandwidthMin, IOPS: max(half/block, iopsMin)}
}

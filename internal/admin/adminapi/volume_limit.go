package adminapi

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// The defaults of a volume's limit.
const (
	DefaultBurst  = "1s"
	DefaultWeight = 100
)

// NoLimit is the text for a rate without a limit.
const NoLimit = "none"

// LimitFields are a volume's I/O limit and weight as a user types them. The metaserver checks the ranges.
type LimitFields struct{ IOPS, Bandwidth, Burst, Weight string }

// NewLimitFields returns the fields that set l again. l may be nil.
func NewLimitFields(l *metav1.VolumeLimit) LimitFields {
	f := LimitFields{NoLimit, NoLimit, DefaultBurst, strconv.Itoa(DefaultWeight)}
	if l == nil {
		return f
	}
	if n := l.GetIops(); n != 0 {
		f.IOPS = strconv.FormatUint(n, 10)
	}
	if n := l.GetBytesPerSecond(); n != 0 {
		f.Bandwidth = format.Size(n)
		if back, err := format.ParseSize(f.Bandwidth); err != nil || uint64(back) != n { // it was rounded
			f.Bandwidth = strconv.FormatUint(n, 10)
		}
	}
	f.Burst = strconv.FormatFloat(float64(l.GetBurstMs())/1000, 'f', -1, 64) + "s"
	f.Weight = fmt.Sprint(l.GetWeight())
	return f
}

// Request returns the request that changes the fields that are not empty.
func (f LimitFields) Request(volume string) (*metav1.LimitVolumeRequest, error) {
	q := &metav1.LimitVolumeRequest{Name: volume}
	if f.IOPS != "" {
		n, err := strconv.ParseUint(f.IOPS, 10, 64)
		if err != nil && f.IOPS != NoLimit {
			return nil, fmt.Errorf("%q is not an IOPS limit: expected a whole number such as 5000, or none", f.IOPS)
		}
		q.Iops = &n
	}
	if f.Bandwidth != "" {
		n, err := format.ParseSize(strings.TrimSuffix(f.Bandwidth, "/s"))
		if err != nil && f.Bandwidth != NoLimit {
			return nil, fmt.Errorf("%q is not a bandwidth limit: expected a size per second such as 200MiB, or none", f.Bandwidth)
		}
		q.BytesPerSecond = new(uint64(n))
	}
	if f.Burst != "" {
		d, err := time.ParseDuration(f.Burst)
		if err != nil || d.Milliseconds() < 1 || d.Milliseconds() > math.MaxUint32 {
			return nil, fmt.Errorf("%q is not a burst: expected a duration from 1s to 1h, such as 60s", f.Burst)
		}
		q.BurstMs = new(uint32(d.Milliseconds()))
	}
	if f.Weight != "" {
		n, err := strconv.ParseUint(f.Weight, 10, 32)
		if err != nil || n == 0 {
			return nil, fmt.Errorf("%q is not a weight: expected a whole number from 1 to 10000", f.Weight)
		}
		q.Weight = new(uint32(n))
	}
	return q, nil
}

// Limited reports whether l limits a rate, and is not only a weight. l may be nil.
func Limited(l *metav1.VolumeLimit) bool { return l.GetIops() != 0 || l.GetBytesPerSecond() != 0 }

// LimitText describes a limit and a weight, without the values that have their defaults. It returns "" if l is nil.
func LimitText(l *metav1.VolumeLimit) string {
	var parts []string
	f := NewLimitFields(l)
	if l.GetIops() != 0 {
		parts = append(parts, f.IOPS+" IOPS")
	}
	if l.GetBytesPerSecond() != 0 {
		parts = append(parts, format.Size(l.GetBytesPerSecond())+"/s")
	}
	if f.Burst != DefaultBurst {
		parts = append(parts, "burst "+f.Burst)
	}
	if l != nil && l.GetWeight() != DefaultWeight {
		parts = append(parts, "weight "+f.Weight)
	}
	return strings.Join(parts, ", ")
}

// LimitedText formats the fraction of the time in which a limit was reached.
func LimitedText(fraction float64) string { return fmt.Sprintf("%.0f %%", fraction*100) }

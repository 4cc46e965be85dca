package placement

import (
	"slices"
	"time"
)

const (
	// sampleEvery is the time between two samples of a forecast.
	sampleEvery = 30 * time.Minute
	// The recent growth is taken from at least recentMin and at most recentMax intervals between samples.
	recentMin, recentMax = 6, 12
	day                  = 24 * time.Hour
	samplesPerDay        = int(day / sampleEvery)
)

// Forecast estimates the sustained growth of a pool's data, and decides on the warning that the pool will be full within
// a day. The zero value has no samples.
//
// The growth is the higher of two rates, neither of which a single burst can raise:
//
//   - The median of the last 6 to 12 half hours. A burst of up to an hour touches only three of them. Data that comes
//     and goes, such as snapshots on a schedule, must not count. So the rate is limited by the rise of the lowest
//     sample between the halves of that time, and by four times the growth of the last day.
//   - The lower of the last two days' growth, for pools that grow in a nightly job. The first and the last half day
//     have to show it too, because one burst may straddle the boundary between the days.
//
// The warning starts once the free space has been less than a day's growth for half an hour. It ends when the free
// space exceeds two days' growth.
type Forecast struct {
	// stored holds the samples, oldest first. next is when the next one is due.
	stored []int64
	next   time.Time
	growth uint64
	// short is since when the free space has been less than a day's growth, or zero.
	short   time.Time
	warning bool
}

// Observe records the size of a pool's data and its usable free space, both in bytes before replication. It should be
// called about once a minute.
func (f *Forecast) Observe(now time.Time, stored, free uint64) {
	if len(f.stored) == 0 {
		f.next = now
	}
	for ; !now.Before(f.next); f.next = f.next.Add(sampleEvery) {
		f.stored = append(f.stored[max(len(f.stored)-2*samplesPerDay, 0):], int64(stored))
		if len(f.stored) > recentMin {
			f.growth = uint64(max(recentGrowth(f.stored), dailyGrowth(f.stored), 0))
		}
	}
	switch {
	case free >= f.growth:
		f.short, f.warning = time.Time{}, f.Warning(free)
	case f.short.IsZero():
		f.short = now
	case now.Sub(f.short) >= sampleEvery:
		f.warning = true
	}
}

// Warning reports whether the pool is about to be full, given its current free space.
func (f *Forecast) Warning(free uint64) bool { return f.warning && free < 2*f.growth }

// Growth returns the growth in bytes per day. known is false while there are too few samples.
func (f *Forecast) Growth() (perDay uint64, known bool) { return f.growth, len(f.stored) > recentMin }

// recentGrowth returns the first rate of a Forecast, in bytes per day.
func recentGrowth(all []int64) int64 {
	last := len(all) - 1
	recent := all[max(last-recentMax, 0):]
	steps := make([]int64, len(recent)-1)
	for i := range steps {
		steps[i] = recent[i+1] - recent[i]
	}
	slices.Sort(steps)
	half := (len(recent) + 1) / 2
	rise := (slices.Min(recent[len(recent)-half:]) - slices.Min(recent[:half])) / int64(len(recent)-half)
	rate := min(steps[(len(steps)-1)/2], rise) * int64(samplesPerDay)
	if last >= samplesPerDay {
		rate = min(rate, (all[last]-all[last-samplesPerDay])*int64(samplesPerDay/recentMax))
	}
	return rate
}

// dailyGrowth returns the second rate of a Forecast, in bytes per day.
func dailyGrowth(all []int64) int64 {
	if len(all) <= 2*samplesPerDay {
		return 0
	}
	halfDay := func(i int) int64 { return all[(i+1)*samplesPerDay/2] - all[i*samplesPerDay/2] }
	return min(halfDay(0)+halfDay(1), halfDay(2)+halfDay(3), halfDay(0)+halfDay(3))
}

package auth

import (
	"maps"
	"slices"
	"time"
)

// agreementMax is the largest difference between two clocks that agree. A report may be seconds late.
const agreementMax = time.Minute

// clockReading is a machine's wall time in its latest report, with the arrival time of that.
type clockReading struct{ wall, arrived time.Time }

// Clocks says how far the clock of each running machine is ahead of this metaserver's, by machine id.
type Clocks map[string]time.Duration

// Clocks returns the clocks of the running machines. A step of this metaserver's own clock shows immediately.
func (r *Followers) Clocks() Clocks {
	out := Clocks{}
	r.mu.Lock()
	defer r.mu.Unlock()

	now := r.c.o.Now()
	for machine, reading := range r.readings {
		// age is by the monotonic clock. A reported time has none, so the second difference is one of wall times.
		if age := now.Sub(reading.arrived); age <= silentAfter {
			out[machine] = reading.wall.Add(age).Sub(now)
		}
	}
	out[r.c.o.Local()] = 0 // its own reports may be from before a step
	return out
}

// Agree reports whether two machines are running, and have the same time.
func (c Clocks) Agree(a, b string) bool {
	first, hasFirst := c[a]
	second, hasSecond := c[b]
	return hasFirst && hasSecond && (first-second).Abs() <= agreementMax
}

// Disputed reports whether a machine is running, and most running machines have another time.
func (c Clocks) Disputed(machine string) bool {
	against := 0
	for other := range c {
		if !c.Agree(machine, other) {
			against++
		}
	}
	_, running := c[machine]
	return running && 2*against > len(c)
}

// correction returns what has to be added to this metaserver's time to get the median. If its own clock agrees with that,
// or with one of two in the middle, there is none.
func (c Clocks) correction() time.Duration {
	all := slices.Sorted(maps.Values(c))
	lower, upper := all[(len(all)-1)/2], all[len(all)/2]
	switch {
	case lower > agreementMax:
		return lower
	case upper < -agreementMax:
		return upper
	}
	return 0
}

// reachedBy returns how far at least n clocks are ahead. It returns false if fewer machines are running.
func (c Clocks) reachedBy(n int) (ahead time.Duration, known bool) {
	all := slices.Sorted(maps.Values(c))
	if len(all) < n {
		return 0, false
	}
	return all[len(all)-n], true
}

// majorityTime returns the wall time of most running machines. Tokens are issued and expire by it.
func (c *Credentials) majorityTime() time.Time {
	return c.o.Now().Round(0).Add(c.Followers.Clocks().correction())
}

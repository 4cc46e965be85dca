package placement

import (
	"math/rand/v2"
	"testing"
	"time"
)

// watch observes a pool each minute for some days, and returns the times at which the warning starts and ends.
func watch(days int, state func(time.Duration) (stored, free uint64)) (changes []time.Duration) {
	var f Forecast
	for at := time.Duration(0); at < time.Duration(days)*day; at += time.Minute {
		stored, free := state(at)
		f.Observe(time.Unix(0, 0).Add(at), stored, free)
		if f.Warning(free) != (len(changes)%2 == 1) {
			changes = append(changes, at)
		}
	}
	return changes
}

// ramp is data that grows by size within length after begin.
func ramp(at, begin, length time.Duration, size uint64) uint64 {
	return uint64(float64(size) * float64(min(max(at-begin, 0), length)) / float64(length))
}

func TestForecastIgnoresBursts(t *testing.T) {
	for begin := time.Duration(0); begin < 50*time.Hour; begin += 49 * time.Minute {
		if changes := watch(5, func(at time.Duration) (uint64, uint64) {
			stored := ramp(at, begin, time.Hour, 990e9)
			return stored, 1000e9 - stored
		}); len(changes) > 0 {
			t.Errorf("an import of an hour after %v raises the warning at %v", begin, changes[0])
		}
	}
	if changes := watch(5, func(at time.Duration) (uint64, uint64) {
		stored := 900e9 + ramp(at%(2*time.Hour), 0, 2*time.Hour, 50e9)
		return stored, 1000e9 - stored
	}); len(changes) > 0 {
		t.Errorf("a snapshot that is replaced every two hours raises the warning at %v", changes[0])
	}
	if changes := watch(5, func(at time.Duration) (uint64, uint64) {
		stored := 900e9 + ramp(at%day, 0, day, 90e9)
		return stored, 1000e9 - stored
	}); len(changes) > 2 {
		t.Errorf("a snapshot that is replaced every day changes the warning at %v, although the first day has shown that", changes)
	}
	if changes := watch(2, func(at time.Duration) (stored, free uint64) {
		stored = ramp(at, 0, 10*day, 1000e9)
		if at%(5*time.Hour) < 20*time.Minute {
			return stored, 1
		}
		return stored, 1000e9 - stored
	}); len(changes) > 0 {
		t.Errorf("a disk that is down for 20 minutes raises the warning at %v", changes[0])
	}
}

func TestForecastWarnsOnce(t *testing.T) {
	for seed := range uint64(10) {
		r := rand.New(rand.NewPCG(seed, 0))
		stored := uint64(0)
		changes := watch(4, func(at time.Duration) (uint64, uint64) {
			stored = min(stored+r.Uint64N(2e9), 4320e9) // full after three days
			if at < 70*time.Hour {
				return stored, 4320e9 - stored
			}
			return stored, 20000e9 - stored // disks were added
		})
		if len(changes) != 2 || changes[0] < 44*time.Hour || changes[0] > 52*time.Hour || changes[1] != 70*time.Hour {
			t.Errorf("seed %d: the warning changes at %v, want after two days, and when disks are added", seed, changes)
		}
	}
	changes := watch(6, func(at time.Duration) (uint64, uint64) {
		stored := uint64(at/day)*100e9 + ramp(at%day, 2*time.Hour, 40*time.Minute, 100e9)
		return stored, 650e9 - stored
	})
	if len(changes) != 1 || changes[0]/day != 5 {
		t.Errorf("with a nightly job the warning changes at %v, want after the last job that fits", changes)
	}
}

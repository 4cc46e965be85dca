package clusterview

import (
	"maps"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

const (
	secondsPerDay = 24 * 60 * 60
	// forecastDays is how far a forecast reaches.
	forecastDays = 365
)

// Forecasts follows the growth of each pool during one term. The trash counts as free space, because it is purged when
// a disk needs it. The zero value is ready, and safe for concurrent use.
type Forecasts struct {
	mu struct {
		sync.Mutex
		pools map[string]*placement.Forecast
	}
}

// Observe records the state of the pools; see placement.Forecast.Observe.
func (f *Forecasts) Observe(p *View, now time.Time) {
	stored := map[string]uint64{}
	usable := placement.UsableSpace(p.Cluster.Placement)
	trash := p.trashByPool()
	for _, c := range p.Cluster.Copysets {
		stored[c.Record.Pool] += c.Allocated + c.Owed // a write to reserved space is no growth
		for _, k := range c.Kept {
			stored[c.Record.Pool] += k.Bytes
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.pools == nil {
		f.mu.pools = map[string]*placement.Forecast{}
	}
	maps.DeleteFunc(f.mu.pools, func(pool string, _ *placement.Forecast) bool { return usable[pool].Replicas == 0 })
	for pool, u := range usable {
		if f.mu.pools[pool] == nil {
			f.mu.pools[pool] = &placement.Forecast{}
		}
		f.mu.pools[pool].Observe(now, stored[pool]-min(trash[pool], stored[pool]), u.Free+trash[pool])
	}
}

// of returns a copy of a pool's forecast. f may be nil.
func (f *Forecasts) of(pool string) placement.Forecast {
	if f == nil {
		return placement.Forecast{}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.pools[pool] == nil {
		return placement.Forecast{}
	}
	return *f.mu.pools[pool] // Observe only appends to its samples
}

// trend returns the growth of a pool with the given free space, or nil if it is not known yet.
func (f *Forecasts) trend(pool string, free uint64, h *metav1.Healing) *metav1.SpaceTrend {
	forecast := f.of(pool)
	growth, known := forecast.Growth()
	if !known {
		return nil
	}
	out := &metav1.SpaceTrend{BytesPerDay: growth, FullInSeconds: secondsFor(free, growth)}
	if h.GetInUse() < h.GetLimit() {
		out.HealingLimitInSeconds = secondsFor(h.GetLimit()-h.GetInUse(), growth)
	}
	return out
}

// secondsFor returns how long some bytes last at a daily growth, or 0 if that is beyond the forecast.
func secondsFor(bytes, growth uint64) uint64 {
	if growth == 0 || bytes/growth >= forecastDays {
		return 0
	}
	return max(uint64(float64(bytes)/float64(growth)*secondsPerDay), 1)
}

// FillingPools returns the usable space of the pools that will soon be full, without those that already are.
func (p *View) FillingPools(forecasts *Forecasts) (out []*metav1.UsableSpace) {
	trash := p.trashByPool()
	for _, u := range p.Usable(forecasts) {
		if forecast := forecasts.of(u.GetPool()); u.GetFree() > 0 && forecast.Warning(u.GetFree()+trash[u.GetPool()]) {
			out = append(out, u)
		}
	}
	return out
}

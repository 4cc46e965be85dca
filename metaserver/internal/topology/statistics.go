package topology

import (
	"context"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// statisticsTable has the last statistics of each chunkserver and gateway, so that one that fails together with the
// active metaserver is still shown with them. Only View uses them: no decision depends on them.
const statisticsTable = "statistics"

// The statistics of a daemon that is up are stored every statisticsEvery. With more than 100 daemons, the interval is
// statisticsEach for each of them.
const statisticsEvery, statisticsEach = 10 * time.Second, 100 * time.Millisecond

// statistics is the part of a heartbeat that outlasts a term.
type statistics struct {
	SeenUnixMs int64  `json:"seen_unix_ms"`
	Version    string `json:"version,omitempty"`
	Capacity   uint64 `json:"capacity,omitempty"`
	Used       uint64 `json:"used,omitempty"`
	DiskError  string `json:"disk_error,omitempty"`
}

// seen returns the time of the heartbeat, or the zero time if there was none.
func (s statistics) seen() time.Time {
	if s.SeenUnixMs == 0 {
		return time.Time{}
	}
	return time.UnixMilli(s.SeenUnixMs)
}

func chunkserverKey(s *server) string { return fmt.Sprint("chunkserver-", uint64(s.rec.ID)) }
func gatewayKey(g *gateway) string    { return fmt.Sprint("gateway-", g.rec.ID) }

// chunkserverStatistics returns a chunkserver's latest statistics, from any term. The caller holds the lock.
func (t *Topology) chunkserverStatistics(s *server) statistics {
	if !s.beat.IsZero() {
		return statistics{s.wall.UnixMilli(), s.version[:min(len(s.version), nameMax)], s.capacity, s.used, s.diskError}
	}
	if stored, ok := t.statistics[chunkserverKey(s)]; ok {
		return stored
	}
	return statistics{Version: s.version, Capacity: s.capacity}
}

// gatewayStatistics is chunkserverStatistics for a gateway.
func (t *Topology) gatewayStatistics(g *gateway) statistics {
	if g.beat.IsZero() {
		return t.statistics[gatewayKey(g)]
	}
	return statistics{SeenUnixMs: g.wall.UnixMilli(), Version: g.said.Version[:min(len(g.said.Version), nameMax)]}
}

// loadStatistics reads the records. It runs before t is shared.
func (t *Topology) loadStatistics(ctx context.Context) error {
	t.statistics = map[string]statistics{}
	return metastore.LoadAll(ctx, t.o.Store, statisticsTable, func(key string, v *statistics) error {
		t.statistics[key] = *v
		if v.seen().After(t.lastHeard) {
			t.lastHeard = v.seen()
		}
		return nil
	})
}

// statisticsInterval returns how often the statistics of a daemon are stored. The caller holds the lock.
func (t *Topology) statisticsInterval() time.Duration {
	return max(statisticsEvery, time.Duration(len(t.statistics))*statisticsEach)
}

// LastHeard returns the last heartbeat that earlier terms have stored, or the zero time, and how often they stored one.
func (t *Topology) LastHeard() (last time.Time, every time.Duration) {
	t.w.RLock()
	defer t.w.RUnlock()
	return t.lastHeard, t.statisticsInterval()
}

// storeStatistics stores one transaction of outdated statistics. A daemon's first and last ones are stored immediately,
// and so is the failure of a disk. The caller holds ticking.
func (t *Topology) storeStatistics(ctx context.Context) error {
	now := t.o.Now()
	if now.Sub(t.statisticsChecked) < max(keepEvery, t.o.Store.CachePause()) {
		return nil
	}
	t.statisticsChecked = now
	return t.w.Update(ctx, func(x *metastore.Tx) error {
		t.w.RLock()
		defer t.w.RUnlock()
		every := t.statisticsInterval()
		known := map[string]bool{}
		keep := func(key string, now statistics, up bool) {
			known[key] = true
			old := t.statistics[key]
			recent := up && old.DiskError == now.DiskError && now.seen().Sub(old.seen()).Abs() < every
			if now.SeenUnixMs != 0 && old != now && !recent && x.Len() < recordsMax {
				x.Put(statisticsTable, key, now)
				x.Apply(func() { t.statistics[key] = now })
			}
		}
		for _, s := range t.Chunkservers.mu.servers {
			keep(chunkserverKey(s), t.chunkserverStatistics(s), s.up)
		}
		for _, g := range t.Gateways.mu.gateways {
			keep(gatewayKey(g), t.gatewayStatistics(g), g.up)
		}
		for key := range t.statistics {
			if !known[key] && x.Len() < recordsMax {
				x.Delete(statisticsTable, key)
				x.Apply(func() { delete(t.statistics, key) })
			}
		}
		return nil
	})
}

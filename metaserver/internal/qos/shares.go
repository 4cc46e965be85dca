package qos

import (
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// silenceMax is how long a gateway that does not report keeps its shares. It has probably failed then, and its hosts need
// the shares on other gateways.
const silenceMax = 3 * time.Second

// Shares holds the gateways' shares of all limits, in memory for one term. It is safe for concurrent use.
type Shares struct {
	began time.Time

	mu struct {
		sync.Mutex
		gateways map[uint64]lastReport
		volumes  map[layout.VolumeID]*volume // those of which a gateway holds a share
	}
}

// lastReport is a gateway's last report. It is never modified.
type lastReport struct {
	at time.Time
	// limited has an entry for each reported volume with a limit: the fraction of the time in which commands waited.
	limited map[layout.VolumeID]float64
}

type volume struct{ commands, bytes rate }

// NewShares returns the empty table of a term that begins now.
func NewShares(now time.Time) *Shares {
	s := &Shares{began: now}
	s.mu.gateways = map[uint64]lastReport{}
	s.mu.volumes = map[layout.VolumeID]*volume{}
	return s
}

// Report applies a gateway's report, and returns its new shares. limitOf returns the limit of a volume, or the zero Limit
// for an unknown one. It is called without the lock.
func (s *Shares) Report(now time.Time, r Report, limitOf func(layout.VolumeID) Limit) []Share {
	limits := make([]Limit, len(r.Volumes))
	for i, u := range r.Volumes {
		limits[i] = limitOf(u.Volume)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, last := range s.mu.gateways {
		if now.Sub(last.at) > silenceMax {
			s.replaceLocked(id, lastReport{})
		}
	}
	q := rateReport{gateway: r.Gateway, now: now, span: r.Span, settled: now.Sub(s.began) > silenceMax}
	last := lastReport{now, make(map[layout.VolumeID]float64, len(limits))}
	out := make([]Share, 0, len(limits))
	for i, u := range r.Volumes {
		id := u.Volume
		limit := limits[i]
		if !limit.Limited() {
			continue
		}
		v := s.mu.volumes[id]
		if v == nil {
			v = &volume{}
			s.mu.volumes[id] = v
		}
		share := Share{Volume: u.Volume}
		q.burst = limit.burst()
		q.perSecond = float64(limit.IOPS)
		q.usage = u.Commands
		share.Commands = v.commands.share(&q)
		q.perSecond = float64(limit.BytesPerSecond)
		q.usage = u.Bytes
		share.Bytes = v.bytes.share(&q)
		out = append(out, share)
		last.limited[id] = fraction(u.Limited, q.span)
	}
	s.replaceLocked(r.Gateway, last)
	return out
}

// Release frees all shares of a gateway that has stopped.
func (s *Shares) Release(gateway uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replaceLocked(gateway, lastReport{})
}

// replaceLocked replaces a gateway's last report, and frees its shares of the volumes that the new one omits.
func (s *Shares) replaceLocked(gateway uint64, next lastReport) {
	for id := range s.mu.gateways[gateway].limited {
		if _, kept := next.limited[id]; kept {
			continue
		}
		if v := s.mu.volumes[id]; v != nil {
			v.commands.release(gateway)
			v.bytes.release(gateway)
			if len(v.commands.holders)+len(v.bytes.holders) == 0 {
				delete(s.mu.volumes, id)
			}
		}
	}
	s.mu.gateways[gateway] = next
	if len(next.limited) == 0 {
		delete(s.mu.gateways, gateway)
	}
}

// Limited is the fraction of the time in which commands waited for a limit, by gateway and volume.
type Limited map[uint64]map[layout.VolumeID]float64

// Limited returns the fractions in the gateways' current reports. The caller must not modify the inner maps.
func (s *Shares) Limited(now time.Time) Limited {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := Limited{}
	for id, last := range s.mu.gateways {
		if now.Sub(last.at) <= silenceMax {
			out[id] = last.limited
		}
	}
	return out
}

// Of returns the highest fraction of a volume on any gateway.
func (l Limited) Of(id layout.VolumeID) (most float64) {
	for _, volumes := range l {
		most = max(most, volumes[id])
	}
	return most
}

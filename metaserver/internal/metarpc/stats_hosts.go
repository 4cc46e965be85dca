package metarpc

import (
	"cmp"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// hostFigures adds up the sessions of each initiator with the targets that are visible. A gateway that is down has none.
func (t *sessionTable) hostFigures(gateways []topology.Gateway, visible func(target string) bool) []*metav1.HostFigures {
	hosts := map[string]*metav1.HostFigures{}
	for _, g := range gateways {
		if !g.Up {
			continue
		}
		r := t.of(g.ID)
		for _, s := range r.list {
			if s.GetTarget() == "" || !visible(s.GetTarget()) {
				continue
			}
			h := hosts[s.GetInitiator()]
			if h == nil {
				h = &metav1.HostFigures{Initiator: s.GetInitiator()}
				hosts[s.GetInitiator()] = h
			}
			h.Host = cmp.Or(h.GetHost(), s.GetHost())
			h.Sessions++
			h.Waiting += uint64(s.GetInFlight())
			r.addRates(h, s)
		}
	}
	return slices.SortedFunc(maps.Values(hosts), func(a, b *metav1.HostFigures) int {
		return cmp.Or(cmp.Compare(cmp.Or(a.GetHost(), a.GetInitiator()), cmp.Or(b.GetHost(), b.GetInitiator())), cmp.Compare(a.GetInitiator(), b.GetInitiator()))
	})
}

// addRates adds what a session has done since the previous report. It adds nothing for a session that was not in it.
func (r *sessionReport) addRates(h *metav1.HostFigures, s *metav1.Session) {
	i, found := slices.BinarySearchFunc(r.before, s, compareSessions)
	if !found || r.span <= 0 || r.before[i].GetSinceUnixMs() != s.GetSinceUnixMs() { // a new session may reuse a TSIH
		return
	}
	old := r.before[i]
	rate := func(now, then uint64) float64 { return float64(now-min(then, now)) / r.span.Seconds() }
	h.CommandsPerSecond += rate(s.GetCommands(), old.GetCommands())
	h.ReadBytesPerSecond += rate(s.GetReadBytes(), old.GetReadBytes())
	h.WrittenBytesPerSecond += rate(s.GetWriteBytes(), old.GetWriteBytes())
}

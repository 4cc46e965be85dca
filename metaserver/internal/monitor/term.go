package monitor

import (
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// failoverMax is the longest time between two terms that counts as an ordinary failover.
const failoverMax = 10 * time.Second

// slowStoreMax is the longest time by which a slow etcd delays the storing of heartbeats (metastore.Store.CachePause).
const slowStoreMax = time.Minute

// clockAlarms mean that the times of two metaservers may not be comparable.
var clockAlarms = []string{alarm.ChunkserverClock.ID, alarm.GatewayClock.ID, alarm.MachineClock.ID, alarm.MetaserverClock.ID}

// termRecord describes the last term.
type termRecord struct {
	Metaserver  string `json:"metaserver"`
	BeganUnixNs int64  `json:"began_unix_ns"`
	Level       uint32 `json:"level"`
}

// observeTerm records the start of this term, once.
func (m *Monitor) observeTerm(s *status) {
	const key = "last"
	old, r := m.terms.now[key], termRecord{m.o.Name, m.began.UnixNano(), s.GetLevel()}
	if old == r {
		return
	}
	m.terms.now[key] = r
	if old.Metaserver != "" && old.BeganUnixNs != r.BeganUnixNs {
		m.recordOutage(s, old)
	}
	text := fmt.Sprintf("Metaserver %s became active.", r.Metaserver)
	switch old.Metaserver {
	case "":
	case r.Metaserver:
		text = fmt.Sprintf("Metaserver %s became active again.", r.Metaserver)
	default:
		text = fmt.Sprintf("Metaserver %s took over from %s.", r.Metaserver, old.Metaserver)
	}
	m.o.Events.Record(events.Event{Kind: events.Failover, Action: "elected", Machine: m.o.Machine, Text: text})
	if old.Level != 0 && r.Level > old.Level {
		m.o.Events.Record(events.Event{
			Kind: events.Upgrade, Action: "finished", Text: fmt.Sprintf("The feature level was raised from %d to %d.", old.Level, r.Level),
		})
	}
}

// recordOutage adds the time before this term to the history, if it was long. Nobody could record it while it lasted.
func (m *Monitor) recordOutage(s *status, last termRecord) {
	since := m.o.LastHeard
	same := last.Metaserver == m.o.Name
	inMaintenance := s.machines[s.machineOf[daemonName("metaserver", m.o.Name, 0)]].GetMaintenance() != nil
	planned := s.GetShutdown() != nil || same && inMaintenance
	if since.IsZero() || planned || m.silenceExplained(s) || !same && m.inherited(clockAlarms...) {
		return
	}
	if lastBegan := time.Unix(0, last.BeganUnixNs); lastBegan.After(since) {
		since = lastBegan
	}
	lasted := m.began.Sub(since)
	ordinary := m.o.LastHeardEvery + failoverMax
	if m.inherited(alarm.EtcdSlow.ID) {
		ordinary += slowStoreMax
	}
	if lasted < ordinary {
		return
	}
	const title = "No metadata service was available"
	m.o.Events.Record(events.Event{
		Kind: events.Alarm, Action: "ended", Severity: events.Critical, Subject: alarm.NoMetaserver.ID, Duration: lasted,
		Text: fmt.Sprintf("Ended after about %s: %s.", events.Lasted(lasted), title),
	})
	m.o.Events.RecordIncident(events.Incident{
		Started: since, Ended: m.began, Cause: alarm.NoMetaserver.ID, Severity: events.Critical, Title: title,
		Impact: "Nothing could be changed, and no alarm was raised. Whether hosts could read and write was not observed.",
	})
}

// silenceExplained reports whether the last term may have run without storing heartbeats: none arrived, or etcd rejected them.
func (m *Monitor) silenceExplained(s *status) bool {
	return m.inherited(alarm.NoGateway.ID, alarm.NoQuorum.ID) ||
		slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == alarm.EtcdFull.ID })
}

// inherited reports whether the last term has left an alarm with one of the ids. It is valid before the first observation ends.
func (m *Monitor) inherited(ids ...string) bool {
	for _, r := range m.alarms.now {
		if slices.Contains(ids, r.ID) {
			return true
		}
	}
	return false
}

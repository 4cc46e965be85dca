package monitor

import (
	"fmt"
	"maps"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
)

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

// daemonRecord is what was last seen of a metaserver, chunkserver or gateway.
type daemonRecord struct {
	Version string `json:"version"`
	// StartedUnixMs is the start of a metaserver's process. The other daemons register when they start.
	StartedUnixMs int64 `json:"started_unix_ms,omitempty"`
}

// daemonName formats a daemon as "gateway m2" or "chunkserver 3".
func daemonName(role, name string, chunkserver uint64) string {
	if chunkserver != 0 {
		return fmt.Sprint(role, " ", chunkserver)
	}
	return role + " " + name
}

// metaserversKept bounds the records of metaservers that are down. An open cluster does not list them, so it is not
// known whether they return.
const metaserversKept = 32

// observeDaemons records version changes, and the restarts of metaservers.
func (m *Monitor) observeDaemons(s *status) {
	seen := map[string]bool{}
	observe := func(name string, r daemonRecord) {
		old, known := m.daemons.now[name]
		if seen[name] || r.Version == "" && known {
			seen[name] = true
			return
		}
		seen[name] = true
		m.daemons.now[name] = r
		if known && old.StartedUnixMs != r.StartedUnixMs {
			m.o.Events.Record(events.DaemonStarted(s.machineOf[name], name, r.Version))
		}
		if old.Version != "" && old.Version != r.Version {
			m.versionChanged(s.machineOf[name], name, old.Version, r.Version)
		}
	}
	for _, d := range s.GetMetaservers() {
		observe(daemonName("metaserver", d.GetName(), 0), daemonRecord{d.GetVersion(), d.GetSinceUnixMs()})
	}
	for _, d := range s.GetChunkservers() {
		observe(daemonName("chunkserver", "", d.GetId()), daemonRecord{Version: d.GetVersion()})
	}
	for _, d := range s.GetGateways() {
		observe(daemonName("gateway", d.GetName(), 0), daemonRecord{Version: d.GetVersion()})
	}
	crowded := len(m.daemons.now)-len(seen) > metaserversKept
	maps.DeleteFunc(m.daemons.now, func(name string, r daemonRecord) bool { return !seen[name] && (r.StartedUnixMs == 0 || crowded) })
}

func (m *Monitor) versionChanged(machine, daemon, from, to string) {
	m.o.Events.Record(events.Event{
		Kind: events.Daemon, Action: "version", Machine: machine, Subject: daemon,
		Text: fmt.Sprintf("%s changed from version %s to %s.", format.Capital(daemon), from, to),
	})
}

package monitor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// daemonRecord is what was last seen of a metaserver, chunkserver or gateway.
type daemonRecord struct {
	Version string `json:"version"`
	// StartedUnixMs is the start of a metaserver's process. The other daemons register when they start.
	StartedUnixMs int64 `json:"started_unix_ms,omitempty"`
	// Machine is that of a chunkserver or gateway, or empty.
	Machine string `json:"machine,omitempty"`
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

// observeDaemons records version changes, the restarts of metaservers, and the removals of disks and gateways.
func (m *Monitor) observeDaemons(s *status) {
	seen := map[string]bool{}
	observe := func(name string, r daemonRecord) {
		old, known := m.daemons.now[name]
		if seen[name] || r.Version == "" && known {
			seen[name] = true
			return
		}
		seen[name] = true
		if r.StartedUnixMs == 0 {
			r.Machine = cmp.Or(s.machineOf[name], old.Machine) // a machine does not list a disk that is about to leave
		}
		m.daemons.now[name] = r
		if known && old.StartedUnixMs != r.StartedUnixMs {
			m.o.Events.Record(events.DaemonStarted(s.machineOf[name], name, r.Version))
		}
		if old.Version != "" && old.Version != r.Version {
			m.versionChanged(s.machineOf[name], name, old.Version, r.Version)
		}
	}
	for _, d := range s.GetMetaservers() {
		observe(daemonName("metaserver", d.GetName(), 0), daemonRecord{Version: d.GetVersion(), StartedUnixMs: d.GetSinceUnixMs()})
	}
	for _, d := range s.GetChunkservers() {
		observe(daemonName("chunkserver", "", d.GetId()), daemonRecord{Version: d.GetVersion()})
	}
	for _, d := range s.GetGateways() {
		observe(daemonName("gateway", d.GetName(), 0), daemonRecord{Version: d.GetVersion()})
	}
	crowded := len(m.daemons.now)-len(seen) > metaserversKept
	for _, name := range slices.Sorted(maps.Keys(m.daemons.now)) {
		r := m.daemons.now[name]
		if seen[name] || r.StartedUnixMs != 0 && !crowded {
			continue
		}
		delete(m.daemons.now, name)
		delete(m.repairs.now, name)
		if !strings.HasPrefix(name, "metaserver ") {
			m.o.Events.Record(events.Event{
				Kind: events.Daemon, Action: "removed", Machine: r.Machine, Subject: name, Text: format.Capital(describe(name, r.Machine)) + " left the cluster.",
			})
		}
	}
}

// describe formats a daemonName as "disk 3 on m2" or "gateway m2". machine may be empty.
func describe(name, machine string) string {
	id, isDisk := strings.CutPrefix(name, "chunkserver ")
	switch {
	case !isDisk:
		return name
	case machine == "":
		return "disk " + id
	}
	return "disk " + id + " on " + machine
}

// observeRepairs records the damaged blocks that chunkservers have repaired.
func (m *Monitor) observeRepairs(s *status, scrubs map[layout.ChunkserverID]*metav1.Scrubbing) {
	for _, c := range s.GetChunkservers() {
		scrub := scrubs[layout.ChunkserverID(c.GetId())]
		if scrub == nil {
			continue
		}
		name := daemonName("chunkserver", "", c.GetId())
		n := scrub.GetRepaired()
		if before := m.repairs.now[name]; before <= n { // otherwise the chunkserver has restarted
			n -= before
		}
		m.repairs.now[name] = scrub.GetRepaired()
		if scrub.GetRepaired() == 0 {
			delete(m.repairs.now, name)
		}
		if n > 0 {
			m.o.Events.Record(events.Event{
				Kind: events.Daemon, Action: "repaired", Severity: events.Warning, Machine: s.machineOf[name], Subject: name,
				Text: fmt.Sprintf("The scrub of %s repaired %s.", describe(name, s.machineOf[name]), format.Counted(n, "damaged block")),
			})
		}
	}
}

func (m *Monitor) versionChanged(machine, daemon, from, to string) {
	m.o.Events.Record(events.Event{
		Kind: events.Daemon, Action: "version", Machine: machine, Subject: daemon,
		Text: fmt.Sprintf("%s changed from version %s to %s.", format.Capital(daemon), from, to),
	})
}

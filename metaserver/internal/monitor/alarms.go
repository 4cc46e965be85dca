package monitor

import (
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const (
	// perKindMax bounds the alarms with one id that are followed one by one. One more, with the subject othersSubject,
	// stands for the rest.
	perKindMax    = 20
	othersSubject = "others"
	// namesMax bounds the volumes and the hosts that a notification lists for one incident.
	namesMax = 10
	// Limits in bytes.
	subjectMax = 300
	textMax    = 1000
	remedyMax  = 1500
)

// slowAlarms has the time that a new term may need to raise an alarm again, where that exceeds Options.Settle.
var slowAlarms = map[string]time.Duration{
	alarm.PoolFilling.ID:   4 * time.Hour, // the forecast starts again
	alarm.DaemonFailing.ID: 5 * time.Minute,
	alarm.ScheduleFails.ID: 2 * time.Minute,
	alarm.SchedulesFail.ID: 2 * time.Minute,
	alarm.WorkStuck.ID:     2 * time.Minute,
	alarm.MoreWorkStuck.ID: 2 * time.Minute,
	alarm.AccessLate.ID:    2 * time.Minute,
	// Package backups reports a condition only when it has held for some time in the term.
	alarm.NoWorker.ID:              2 * time.Minute,
	alarm.RepositoryUnreachable.ID: 10 * time.Minute,
	alarm.RepositoryUnclaimed.ID:   2 * time.Minute,
	alarm.WorkerStalled.ID:         2 * time.Minute,
	alarm.BackupFailing.ID:         7 * time.Minute,
	alarm.BackupOverdue.ID:         12 * time.Minute,
	alarm.StandbyFailing.ID:        7 * time.Minute,
	alarm.StandbyBehind.ID:         32 * time.Minute,
}

// settleTime returns the age at which a term knows whether an alarm of an earlier term still applies.
func (m *Monitor) settleTime(id string) time.Duration { return max(m.o.Settle, slowAlarms[id]) }

// alarmRecord is an alarm that has started and not ended.
type alarmRecord struct {
	ID          string          `json:"id"`
	Subject     string          `json:"subject,omitempty"`
	Machine     string          `json:"machine,omitempty"`
	Chunkserver uint64          `json:"chunkserver,omitempty"`
	Severity    events.Severity `json:"severity"`
	Title       string          `json:"title"`
	Since       time.Time       `json:"since"`
	// Shown is since when no other alarm has implied it, or zero.
	Shown time.Time `json:"shown,omitzero"`
	// Incident is the id of its incidentRecord, or empty if it has none, as when planned work has caused it.
	Incident string `json:"incident,omitempty"`
}

func alarmKey(a *metav1.Alarm) string {
	return a.GetId() + "/" + events.Shorten(a.GetSubject(), subjectMax)
}

// impliedAlarms only repeat that a machine or a daemon is down. All other consequences get events and notices of their own.
var impliedAlarms = []string{
	alarm.ChunkserverDown.ID, alarm.GatewayDown.ID, alarm.MetaserverDown.ID, alarm.EtcdSilent.ID, alarm.Degraded.ID, alarm.MoveWaits.ID,
	alarm.Unreached.ID,
}

func isImplied(a *metav1.Alarm) bool {
	switch a.GetPartOf() {
	case alarm.MachineDown.ID, alarm.DiskMissing.ID, alarm.DiskUnused.ID:
		return slices.Contains(impliedAlarms, a.GetId())
	case alarm.DaemonFailing.ID:
		return slices.Contains(impliedAlarms, a.GetId()) || a.GetId() == alarm.NoWorker.ID
	}
	return false
}

// selectAlarms returns the alarms to follow, by key. An alarm that another implies is followed only if it has
// started on its own.
func (m *Monitor) selectAlarms(s *status) map[string]*metav1.Alarm {
	out := map[string]*metav1.Alarm{}
	counts := map[string]int{}
	others := map[string]int{}
	for _, r := range m.alarms.now {
		if r.Subject != othersSubject {
			counts[r.ID]++
		}
	}
	for _, a := range s.GetAlarms() {
		id, key := a.GetId(), alarmKey(a)
		_, open := m.alarms.now[key]
		switch {
		case out[key] != nil || slices.Contains(blindAlarms, id) || slices.Contains(plannedAlarms, id):
		case open:
			out[key] = a
		case isImplied(a):
		case counts[id] < perKindMax:
			out[key] = a
			counts[id]++
		default:
			others[id]++
			rest := &metav1.Alarm{
				Id: id, Subject: othersSubject, Severity: a.GetSeverity(), Title: a.GetTitle(), PartOf: a.GetPartOf(),
				Text: fmt.Sprintf("%s: %d more alarms of this kind.", a.GetTitle(), others[id]), Remedy: "List them with ashlar cluster status.",
			}
			out[alarmKey(rest)] = rest
			s.incidentOf[rest] = s.incidentOf[a]
		}
	}
	return out
}

// observeAlarms records the starts and ends of alarms, and returns those that have not ended.
func (m *Monitor) observeAlarms(s *status, now time.Time) (out []notify.Alarm) {
	raised := m.selectAlarms(s)
	incidents := map[*metav1.Incident]*notify.Incident{}
	for _, key := range slices.Sorted(maps.Keys(raised)) {
		m.alarmRaised(key, raised[key], now)
	}
	for _, key := range slices.Sorted(maps.Keys(m.alarms.now)) {
		r := m.alarms.now[key]
		a := raised[key]
		if a == nil && m.alarmAbsent(s, key, now) {
			continue
		}
		n := notify.Alarm{ID: r.ID, Subject: r.Subject, Machine: r.Machine, Severity: r.Severity, Title: r.Title, Since: r.Since}
		if a != nil {
			n.Shown = r.Shown
			n.Text = events.Shorten(a.GetText(), textMax)
			n.Remedy = wholeRemedy(a.GetRemedy())
		}
		if incident := s.incidentOf[a]; incident != nil {
			if incidents[incident] == nil {
				incidents[incident] = describeIncident(incident)
			}
			n.PartOf = incidents[incident]
			n.Consequence = isConsequence(a, incident)
		}
		out = append(out, n)
	}
	m.observeIncidents(s, raised, now)
	maps.DeleteFunc(m.alarmTimes, func(key string, _ sighting) bool {
		_, open := m.alarms.now[key]
		return !open && raised[key] == nil
	})
	return out
}

// wholeRemedy returns a remedy if it fits into a notification. A part of a command in it could do harm.
func wholeRemedy(remedy string) string {
	if len(remedy) > remedyMax {
		return "It is too long for a message: see ashlar status."
	}
	return remedy
}

// isConsequence reports whether an alarm follows from another one of its incident. Only warnings say so themselves.
func isConsequence(a *metav1.Alarm, incident *metav1.Incident) bool {
	return a.GetPartOf() != "" || a.GetSeverity() == apistate.SeverityCritical && a.GetId() != incident.GetId()
}

// describeIncident returns an incident in the size that a notification has.
func describeIncident(i *metav1.Incident) *notify.Incident {
	first := func(names []string) []string { return names[:min(len(names), namesMax)] }
	return &notify.Incident{
		Cause: i.GetId(), Title: events.Shorten(i.GetTitle(), subjectMax), Text: events.Shorten(i.GetText(), textMax),
		Impact: events.Shorten(i.GetImpact(), textMax), Remedy: wholeRemedy(i.GetRemedy()),
		Volumes: first(i.GetVolumes()), VolumeCount: int(i.GetVolumeCount()), Hosts: first(i.GetHosts()), HostCount: int(i.GetHostCount()),
	}
}

func (m *Monitor) alarmRaised(key string, a *metav1.Alarm, now time.Time) {
	steady := m.alarmTimes.see(key, now)
	r, open := m.alarms.now[key]
	switch {
	case !open && !steady:
		return
	case !open:
		since := m.alarmTimes[key].first
		r = alarmRecord{
			ID: a.GetId(), Subject: events.Shorten(a.GetSubject(), subjectMax), Machine: a.GetMachine(), Chunkserver: a.GetChunkserver(),
			Severity: events.Severity(a.GetSeverity()), Title: a.GetTitle(), Since: since, Shown: since,
		}
		m.o.Events.Record(events.Event{Kind: events.Alarm, Action: "started", Severity: r.Severity, Machine: r.Machine, Subject: r.ID, Text: a.GetText()})
	case isImplied(a):
		r.Shown = time.Time{}
	case r.Shown.IsZero():
		r.Shown = now
	}
	m.alarms.now[key] = r
}

// alarmAbsent ends an alarm that the status does not have, if that is proof of its end. It reports whether it has.
func (m *Monitor) alarmAbsent(s *status, key string, now time.Time) bool {
	r := m.alarms.now[key]
	seen, inTerm := m.alarmTimes[key]
	if !inTerm && (s.blind || now.Sub(m.began) < m.settleTime(r.ID)) {
		return false
	}
	if s.blind || s.hidden(r) {
		m.alarmTimes.see(key, now)
		r.Shown = time.Time{}
		m.alarms.now[key] = r
		return false
	}
	if !inTerm {
		seen.last = m.began
	}
	if now.Sub(seen.last) < steadyAfter {
		return false
	}
	what, lasted := r.Title, max(seen.last.Sub(r.Since), time.Second)
	if r.Subject != "" {
		what += " (" + r.Subject + ")"
	}
	m.o.Events.Record(events.Event{
		Kind: events.Alarm, Action: "ended", Severity: r.Severity, Machine: r.Machine, Subject: r.ID, Duration: lasted,
		Text: fmt.Sprintf("Ended after %s: %s.", events.Lasted(lasted), what),
	})
	m.alarmEnded(r, r.Since.Add(lasted), now)
	delete(m.alarms.now, key)
	return true
}

// hidden reports whether the status would omit an alarm that still applies. A disk that has failed raises no alarm while
// its chunkserver is down, and a machine raises none during maintenance.
func (s *status) hidden(r alarmRecord) bool {
	m := s.machines[r.Machine]
	c := s.chunkservers[r.Chunkserver]
	switch {
	case m.GetMaintenance() != nil:
		return true
	case r.Subject == "" || r.ID == alarm.MoveWaits.ID:
		return false
	case c != nil:
		return c.GetState() == metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN && c.GetCopysets() > 0
	}
	machineDown := alarm.MachineDown.Raise(nil).On(r.Machine)
	ofMachine := r.ID == alarm.DaemonFailing.ID || r.Subject == machineDown.Subject()
	return ofMachine && (m.GetState() == apistate.MachineDown || m.GetState() == apistate.MachineUnknown)
}

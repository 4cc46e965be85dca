package monitor

import (
	"cmp"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// The status groups its alarms again each time, and a repair passes through several of its incidents: a machine is down,
// then its disk is empty, then replicas are missing. The history shows that as one incident. Each alarm joins one record
// when it starts, and the record ends with its last alarm. From then on it never changes.

const (
	// relatedWithin is how long after the start or end of one of its alarms a record takes in related ones, unless it has ended.
	relatedWithin = 5 * time.Minute
	// impactSettles is how long a record follows the changes of an impact, which takes some time to measure.
	impactSettles = 20 * time.Second
)

// symptomAlarms are warnings that precede or outlast the failure of a machine or disk, when the status cannot name a cause.
var symptomAlarms = []string{
	alarm.Degraded.ID, alarm.Lagging.ID, alarm.MoveWaits.ID, alarm.Unreached.ID, alarm.Silent.ID, alarm.PathLost.ID, alarm.PathMoves.ID,
	alarm.TargetUntold.ID, alarm.AccessLate.ID, alarm.AccessWaits.ID, alarm.DeletionWaits.ID, alarm.EtcdSilent.ID,
	alarm.EtcdNotRedundant.ID, alarm.NoWorker.ID, alarm.ListLacks.ID, alarm.ListLacksActive.ID, alarm.StandbyUncertified.ID,
}

// daemonAlarms say that one daemon is down. A restart of a machine's service is too short for the alarm of the machine, and
// raises several of them.
var daemonAlarms = []string{alarm.ChunkserverDown.ID, alarm.GatewayDown.ID, alarm.MetaserverDown.ID}

// setupAlarms are raised by every new cluster, so they are no incidents in its history.
var setupAlarms = []string{alarm.NoChunkservers.ID, alarm.NoCopysets.ID}

// incidentRecord is an incident that is ongoing. Its Ended is that of the last alarm that has ended, even while others remain.
type incidentRecord struct {
	events.Incident
	// Causes is the number of alarms with the id of the cause.
	Causes int `json:"causes"`
	// Hardware means that the cause is about a machine or a disk.
	Hardware bool `json:"hardware,omitempty"`
	// Changed is when an alarm last started or ended. Described is when the incident became as bad as its title says.
	Changed   time.Time `json:"changed"`
	Described time.Time `json:"described"`
}

func (r incidentRecord) recent(now time.Time) bool { return now.Sub(r.Changed) < relatedWithin }

// isSymptom reports whether an incident with this cause and severity belongs to a failure at about the same time.
func isSymptom(cause string, severity events.Severity) bool {
	return severity != events.Critical && slices.Contains(symptomAlarms, cause)
}

// observeIncidents puts the alarms that have started into records, and moves the records that are over to the history.
func (m *Monitor) observeIncidents(s *status, raised map[string]*metav1.Alarm, now time.Time) {
	members := map[*metav1.Incident][]string{}
	var causes, symptoms []*metav1.Incident
	for _, key := range slices.Sorted(maps.Keys(m.alarms.now)) {
		i := s.incidentOf[raised[key]]
		switch {
		case i == nil || slices.Contains(setupAlarms, i.GetId()):
			continue
		case members[i] != nil:
		case isSymptom(i.GetId(), events.Severity(i.GetSeverity())):
			symptoms = append(symptoms, i)
		default:
			causes = append(causes, i)
		}
		members[i] = append(members[i], key)
	}

	// An alarm that has not lasted long enough to start may end again, or get a record of its own.
	unsteady := func(a *metav1.Alarm) bool {
		_, open := m.alarms.now[alarmKey(a)]
		return !open && raised[alarmKey(a)] != nil
	}
	current := map[string]incidentRecord{}
	for _, i := range slices.Concat(causes, symptoms) {
		seen := describeRecord(s, i, now)
		id := m.newestRecordOf(members[i])
		started := slices.DeleteFunc(slices.Clone(members[i]), m.placed)
		isNews := func(key string) bool { return raised[key].GetPartOf() == "" }
		if id == "" || slices.ContainsFunc(started, isNews) && !m.incidents.now[id].takesIn(s.alarmsOf(i), now) {
			id = m.recordFor(seen, started[0], now)
		}
		for _, key := range started {
			m.place(key, id, now)
		}
		if !slices.ContainsFunc(s.alarmsOf(i), unsteady) {
			m.updateRecord(id, seen, s.alarmsOf(i), now)
		}
		for _, key := range members[i] {
			own := m.alarms.now[key].Incident
			current[own] = cmp.Or(current[own], seen)
		}
	}
	m.publishIncidents(current, slices.ContainsFunc(slices.Collect(maps.Values(raised)), unsteady), now)
}

// describeRecord returns a record for an incident of the status, without its start. A title that is the same for all alarms
// of its kind gets the subject.
func describeRecord(s *status, i *metav1.Incident, now time.Time) incidentRecord {
	alarms := s.alarmsOf(i)
	r := incidentRecord{Changed: now, Described: now}
	r.Incident = events.Incident{
		Cause: i.GetId(), Severity: events.Severity(i.GetSeverity()), Machine: alarms[0].GetMachine(),
		Title: events.Shorten(i.GetTitle(), subjectMax), Impact: events.Shorten(i.GetImpact(), textMax),
	}
	r.Hardware = r.Machine != "" || alarms[0].GetChunkserver() != 0
	for _, a := range alarms {
		if a.GetId() == i.GetId() {
			r.Causes++
		}
	}
	if cause := alarms[0]; r.Causes == 1 && r.Machine == "" && cause.GetSubject() != "" && r.Title == cause.GetTitle() {
		r.Title += " (" + events.Shorten(cause.GetSubject(), subjectMax) + ")"
	}
	return r
}

// newestRecordOf returns the id of the record that began last among those of some alarms, or "".
func (m *Monitor) newestRecordOf(alarms []string) (newest string) {
	for _, key := range alarms {
		id := m.alarms.now[key].Incident
		if r, ok := m.incidents.now[id]; ok && r.Started.After(m.incidents.now[newest].Started) {
			newest = id
		}
	}
	return newest
}

func (m *Monitor) placed(key string) bool {
	_, ok := m.incidents.now[m.alarms.now[key].Incident]
	return ok
}

// place puts an alarm into a record.
func (m *Monitor) place(key, id string, now time.Time) {
	a := m.alarms.now[key]
	a.Incident = id
	m.alarms.now[key] = a
	r := m.incidents.now[id]
	r.Changed = now
	m.incidents.now[id] = r
}

// takesIn reports whether a new cause or critical alarm belongs to r, given all alarms of its incident. It does not if it
// comes much later, or after r's own cause has ended.
func (r incidentRecord) takesIn(alarms []*metav1.Alarm, now time.Time) bool {
	isCause := func(a *metav1.Alarm) bool { return a.GetId() == r.Cause && a.GetMachine() == r.Machine }
	return r.recent(now) && slices.ContainsFunc(alarms, isCause)
}

// recordFor returns the id of the record that a new incident of the status continues. If there is none, it adds one that
// starts with the alarm key.
func (m *Monitor) recordFor(seen incidentRecord, key string, now time.Time) (best string) {
	for _, id := range slices.Sorted(maps.Keys(m.incidents.now)) {
		r := m.incidents.now[id]
		if seen.continues(r, now) && !r.Changed.Before(m.incidents.now[best].Changed) {
			best = id
		}
	}
	if best == "" {
		best = now.UTC().Format(time.RFC3339Nano) + "/" + key
		seen.Started = m.alarms.now[key].Since
		m.incidents.now[best] = seen
	}
	if r := m.incidents.now[best]; seen.isOtherDaemonOf(r) {
		r.Title = "Several daemons on " + r.Machine + " are down"
		m.incidents.now[best] = r
	}
	return best
}

// isOtherDaemonOf reports whether two incidents are about different kinds of daemons that are down on the same machine.
func (r incidentRecord) isOtherDaemonOf(other incidentRecord) bool {
	sameMachine := r.Machine != "" && r.Machine == other.Machine
	return sameMachine && r.Cause != other.Cause && slices.Contains(daemonAlarms, r.Cause) && slices.Contains(daemonAlarms, other.Cause)
}

// continues reports whether the new incident r is the next stage of an earlier one.
func (r incidentRecord) continues(earlier incidentRecord, now time.Time) bool {
	switch {
	case !earlier.recent(now):
		return false
	case r.Title == earlier.Title && r.Machine == earlier.Machine, r.isOtherDaemonOf(earlier):
		return true
	case isSymptom(r.Cause, r.Severity):
		return earlier.Hardware || isSymptom(earlier.Cause, earlier.Severity)
	case isSymptom(earlier.Cause, earlier.Severity):
		return r.Hardware
	}
	return r.Machine != "" && r.Machine == earlier.Machine && (earlier.Cause == alarm.MachineDown.ID || r.Cause == alarm.MachineDown.ID)
}

// updateRecord gives a record the description seen, if that is worse or explains it. alarms are those of seen.
func (m *Monitor) updateRecord(id string, seen incidentRecord, alarms []*metav1.Alarm, now time.Time) {
	r := m.incidents.now[id]
	hasOldCause := slices.ContainsFunc(alarms, func(a *metav1.Alarm) bool { return a.GetId() == r.Cause })
	explains := hasOldCause || seen.Cause == alarm.MachineDown.ID || isSymptom(r.Cause, r.Severity) && !isSymptom(seen.Cause, seen.Severity)
	switch {
	case !seen.Severity.AtLeast(r.Severity):
		return
	case seen.Severity != r.Severity, seen.Cause != r.Cause && explains, seen.Cause == r.Cause && seen.Causes > r.Causes:
		seen.Started = r.Started
		seen.Ended = r.Ended
		seen.Changed = r.Changed
		r = seen
	case seen.Title == r.Title && now.Sub(r.Described) < impactSettles:
		r.Impact = cmp.Or(seen.Impact, r.Impact)
	}
	m.incidents.now[id] = r
}

// alarmEnded notes the end of an alarm in its record.
func (m *Monitor) alarmEnded(a alarmRecord, ended, now time.Time) {
	r, ok := m.incidents.now[a.Incident]
	if !ok {
		return
	}
	r.Changed = now
	if ended.After(r.Ended) {
		r.Ended = ended
	}
	m.incidents.now[a.Incident] = r
}

// publishIncidents passes the records to the history. current describes those whose alarms the status shows. pending means
// that an alarm is about to start. It may be the next stage of a record whose last alarm has just ended.
func (m *Monitor) publishIncidents(current map[string]incidentRecord, pending bool, now time.Time) {
	ongoing := map[string]bool{}
	for _, a := range m.alarms.now {
		ongoing[a.Incident] = true
	}
	var open []events.Incident
	for _, id := range slices.Sorted(maps.Keys(m.incidents.now)) {
		r := m.incidents.now[id]
		i := r.Incident
		if ongoing[id] || pending && now.Sub(r.Changed) < steadyAfter {
			i.Ended = time.Time{}
			i.CurrentTitle = current[id].Title
			i.CurrentImpact = current[id].Impact
			open = append(open, i)
			continue
		}
		i.Ended = cmp.Or(i.Ended, r.Changed) // an old record may lack the end
		m.o.Events.RecordIncident(i)
		delete(m.incidents.now, id)
	}
	m.o.Events.SetOpenIncidents(open)
}

package monitor

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// blindAlarms are raised while the status omits other alarms.
var blindAlarms = []string{alarm.Young.ID, alarm.ClusterShutdown.ID, alarm.ClusterStarting.ID}

// plannedAlarms only reflect what an administrator has asked for. That work has its own events.
var plannedAlarms = []string{alarm.Maintenance.ID, alarm.Draining.ID}

// status is the cluster's status with some indexes.
type status struct {
	*metav1.ClusterStatusReply
	// blind means that the status does not show which daemons are down.
	blind        bool
	machines     map[string]*metav1.Machine
	chunkservers map[uint64]*metav1.Chunkserver
	// machineOf has the name of each daemon's machine, by daemonName.
	machineOf map[string]string
	// incidentOf has the incident of each alarm. Planned work is no incident, so an alarm that it causes has none.
	incidentOf map[*metav1.Alarm]*metav1.Incident
}

func newStatus(r *metav1.ClusterStatusReply) *status {
	s := &status{ClusterStatusReply: r, machines: map[string]*metav1.Machine{}, chunkservers: map[uint64]*metav1.Chunkserver{}, machineOf: map[string]string{}}
	s.blind = slices.ContainsFunc(r.GetAlarms(), func(a *metav1.Alarm) bool { return slices.Contains(blindAlarms, a.GetId()) })
	for _, m := range r.GetMachines() {
		s.machines[m.GetName()] = m
		for _, d := range m.GetKnownDaemons() {
			s.machineOf[daemonName(d.GetRole(), d.GetName(), d.GetChunkserver())] = m.GetName()
		}
	}
	for _, c := range r.GetChunkservers() {
		s.chunkservers[c.GetId()] = c
	}
	s.incidentOf = map[*metav1.Alarm]*metav1.Incident{}
	for _, incident := range r.GetIncidents() {
		if slices.Contains(blindAlarms, incident.GetId()) || slices.Contains(plannedAlarms, incident.GetId()) {
			continue
		}
		for _, a := range s.alarmsOf(incident) {
			s.incidentOf[a] = incident
		}
	}
	return s
}

// alarmsOf returns the alarms of an incident, that of the cause first.
func (s *status) alarmsOf(i *metav1.Incident) (out []*metav1.Alarm) {
	for _, index := range i.GetAlarms() {
		out = append(out, s.GetAlarms()[index])
	}
	return out
}

// console returns the address of a console that is up, or "" if there is none. It prefers the machine of the active
// metaserver, which is certain to be running.
func (s *status) console() (url string) {
	up := func(d *metav1.MachineDaemon) bool {
		return d.GetRole() == "console" && d.GetState() == apistate.DaemonUp
	}
	for _, m := range s.GetMachines() {
		active := slices.ContainsFunc(m.GetKnownDaemons(), (*metav1.MachineDaemon).GetActive)
		if m.GetConsoleUrl() != "" && slices.ContainsFunc(m.GetKnownDaemons(), up) && (url == "" || active) {
			url = m.GetConsoleUrl()
		}
	}
	return url
}

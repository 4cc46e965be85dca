package apistate

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// The values of Alarm.Severity and Incident.Severity.
const (
	SeverityWarning  = "warning"
	SeverityCritical = "critical"
)

// listedMax bounds Incident.Volumes and Incident.Hosts.
const listedMax = 100

// Incidents returns the incidents of a status, the critical ones first. The caller must not change them.
//
// Metaservers up to 0.3.0 report no incidents. Each alarm that is in none becomes one, with the alarms that are marked
// as part of it. The first release reports no alarms either: each of its problems becomes an incident without an id
// and without alarms.
func Incidents(status *metav1.ClusterStatusReply) []*metav1.Incident {
	out := slices.Concat(status.GetIncidents(), incidentsOfProblems(status), incidentsOfAlarms(status))
	rank := func(i *metav1.Incident) int {
		if i.GetSeverity() == SeverityCritical {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(out, func(a, b *metav1.Incident) int { return rank(a) - rank(b) })
	return out
}

// incidentsOfAlarms returns incidents for the alarms that are in none.
func incidentsOfAlarms(status *metav1.ClusterStatusReply) (out []*metav1.Incident) {
	alarms := status.GetAlarms()
	placed := map[uint32]bool{}
	for _, incident := range status.GetIncidents() {
		for _, index := range incident.GetAlarms() {
			placed[index] = true
		}
	}
	for i, a := range alarms {
		if !placed[uint32(i)] && a.GetPartOf() == "" {
			out = append(out, IncidentOf(a, i))
		}
	}
	for i, a := range alarms {
		if placed[uint32(i)] || a.GetPartOf() == "" {
			continue
		}
		cause := slices.IndexFunc(out, func(incident *metav1.Incident) bool {
			machine := alarms[incident.GetAlarms()[0]].GetMachine()
			return incident.GetId() == a.GetPartOf() && (a.GetMachine() == "" || a.GetMachine() == machine)
		})
		if cause < 0 {
			out = append(out, IncidentOf(a, i))
		} else {
			out[cause].Alarms = append(out[cause].Alarms, uint32(i))
		}
	}
	return out
}

// incidentsOfProblems returns incidents for the problems without alarms. Those that a client has added come after them.
func incidentsOfProblems(status *metav1.ClusterStatusReply) (out []*metav1.Incident) {
	severity := SeverityWarning
	if status.GetCopysetsWithoutQuorum() > 0 {
		severity = SeverityCritical
	}
	problems := status.GetProblems()
	for _, problem := range problems[:max(len(problems)-len(status.GetAlarms()), 0)] {
		out = append(out, &metav1.Incident{Severity: severity, Title: "The cluster has a problem", Text: problem})
	}
	return out
}

// IncidentOf returns the incident that consists of one alarm. index is the alarm's position in the status.
func IncidentOf(a *metav1.Alarm, index int) *metav1.Incident {
	out := &metav1.Incident{
		Id: a.GetId(), Severity: a.GetSeverity(), Title: a.GetTitle(), Text: a.GetText(), Remedy: a.GetRemedy(), Actions: a.GetActions(),
		Steps: a.GetSteps(), TextParts: a.GetTextParts(), Alarms: []uint32{uint32(index)},
	}
	var volumes, hosts []string
	for _, o := range a.GetObjects() {
		switch o.GetKind() {
		case "volume":
			volumes = append(volumes, o.GetName())
		case "initiator":
			hosts = append(hosts, o.GetName())
		}
	}
	SetAffected(out, volumes, hosts)
	return out
}

// SetAffected sets the volumes and the hosts of an incident. The lists may be unsorted and have duplicates.
func SetAffected(incident *metav1.Incident, volumes, hosts []string) {
	incident.Volumes, incident.VolumeCount = listed(volumes)
	incident.Hosts, incident.HostCount = listed(hosts)
}

// listed returns the first distinct names in sorted order, and the number of all.
func listed(names []string) ([]string, uint32) {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return names[:min(len(names), listedMax)], uint32(len(names))
}

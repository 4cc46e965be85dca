package console

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// affectedMax limits the volumes and the hosts that an incident names.
const affectedMax = 8

// incident is an incident on a page.
type incident struct {
	*metav1.Incident
	// Members are the incident's alarms, that of the cause first.
	Members []*metav1.Alarm
}

// affected is the start of a list of names.
type affected struct {
	Names []string
	// More is the number of the others.
	More int
}

func firstAffected(names []string, count uint32) affected {
	names = names[:min(len(names), affectedMax)]
	return affected{names, max(int(count)-len(names), 0)}
}

// AffectedVolumes returns the volumes to name.
func (i incident) AffectedVolumes() affected {
	return firstAffected(i.GetVolumes(), i.GetVolumeCount())
}

// AffectedHosts returns the hosts to name.
func (i incident) AffectedHosts() affected { return firstAffected(i.GetHosts(), i.GetHostCount()) }

// incidents returns the incidents of a status, the most urgent first.
func incidents(s *metav1.ClusterStatusReply) (out []incident) {
	for _, reported := range s.GetIncidents() {
		i := incident{Incident: reported}
		for _, at := range reported.GetAlarms() {
			if int(at) < len(s.GetAlarms()) {
				i.Members = append(i.Members, s.GetAlarms()[at])
			}
		}
		out = append(out, i)
	}
	return out
}

// incidentsWith returns the incidents that have a matching alarm.
func incidentsWith(s *metav1.ClusterStatusReply, matches func(*metav1.Alarm) bool) []incident {
	return slices.DeleteFunc(incidents(s), func(i incident) bool { return !slices.ContainsFunc(i.Members, matches) })
}

// Verdict summarizes the cluster's health, or returns nil if the status has not been fetched.
func (v *visit) Verdict() *badge {
	if v.health == nil {
		return nil
	}
	all := v.health.GetIncidents()
	if len(all) == 0 {
		return &badge{Word: "Healthy"}
	}
	return &badge{format.Counted(len(all), "problem"), all[0].GetSeverity()}
}

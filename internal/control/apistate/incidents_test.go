package apistate

import (
	"fmt"
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestIncidents(t *testing.T) {
	alarms := []*metav1.Alarm{
		{Id: "chunkserver-down", Severity: SeverityWarning, Machine: "m2", PartOf: "machine-down"},
		{Id: "machine-down", Severity: SeverityWarning, Machine: "m1"},
		{Id: "machine-down", Severity: SeverityWarning, Machine: "m2"},
		{Id: "disk-full", Severity: SeverityCritical, Machine: "m3"},
		{Id: "gateway-down", Severity: SeverityWarning, Machine: "m3", PartOf: "daemon-failing"},
	}
	reported := []*metav1.Incident{{Id: "machine-down", Severity: SeverityWarning, Alarms: []uint32{1, 2, 0, 4}}}
	for name, c := range map[string]struct {
		status *metav1.ClusterStatusReply
		want   []string
	}{
		"healthy": {&metav1.ClusterStatusReply{}, nil},
		"no incidents": {
			&metav1.ClusterStatusReply{Alarms: alarms},
			[]string{"critical disk-full [3]", "warning machine-down [1]", "warning machine-down [2 0]", "warning gateway-down [4]"},
		},
		"an alarm that a client has added": {
			&metav1.ClusterStatusReply{Alarms: alarms, Incidents: reported},
			[]string{"critical disk-full [3]", "warning machine-down [1 2 0 4]"},
		},
		"no alarms": {&metav1.ClusterStatusReply{Problems: []string{"No quorum."}, CopysetsWithoutQuorum: 1}, []string{"critical  []"}},
	} {
		var got []string
		for _, i := range Incidents(c.status) {
			got = append(got, fmt.Sprintf("%s %s %v", i.GetSeverity(), i.GetId(), i.GetAlarms()))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

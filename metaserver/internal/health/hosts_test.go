package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// hostsByPrefix knows the host of an initiator by the part before its slash.
type hostsByPrefix struct{ facts }

func (hostsByPrefix) HostName(initiator string) string {
	host, _, _ := strings.Cut(initiator, "/")
	return host
}

// TestOneAlarmForEachHost: a host with an initiator for each volume gets one alarm, and is named once.
func TestOneAlarmForEachHost(t *testing.T) {
	p := &cluster{facts: hostsByPrefix{}}
	var initiators []string
	for host := range hostAlarmsMax + 2 {
		for volume := range 15 {
			initiators = append(initiators, fmt.Sprintf("node%02d/%02d", host, volume))
		}
	}
	groups := p.hostGroups(initiators)
	if len(groups) != hostAlarmsMax+1 || !slices.Equal(slices.Concat(groups...), initiators) {
		t.Fatalf("the groups are %v", groups)
	}
	for i, want := range map[int]string{0: "Host node00", hostAlarmsMax: "Hosts node10, node11"} {
		if got := p.hostsPhrase(groups[i], "Host %s", "Hosts %s"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

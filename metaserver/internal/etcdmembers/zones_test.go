package etcdmembers

import (
	"strings"
	"testing"
)

func TestExposure(t *testing.T) {
	a, b, c := Member{MachineName: "m1", Zone: "a"}, Member{MachineName: "m2", Zone: "b"}, Member{MachineName: "m3", Zone: "c"}
	const two = "the metadata is only on m1 in zone a and m2 in zone b"
	for name, tc := range map[string]struct {
		view          *View
		cause, remedy string
		unknown       bool
	}{
		"three zones":   {view: &View{Members: []Member{a, b, c}}},
		"no view":       {nil, "the members of etcd are not known", "retry", true},
		"one machine":   {&View{Members: []Member{a}}, "the metadata is only on m1 in zone a", "Add 2 machines", false},
		"two machines":  {&View{Members: []Member{b, a}}, two, "ashlar machine token --roles metaserver", false},
		"a shared zone": {&View{Members: []Member{a, b, {MachineName: "m3", Zone: "b"}}}, two + " and m3 in zone b", "in another zone", false},
		"a learner":     {&View{Members: []Member{a, b, {MachineName: "m3", Zone: "c", Learner: true}}}, two, "wait until", false},
		"a spare":       {&View{Members: []Member{a, b}, Spares: []Spare{{Zone: "c"}}}, two, "wait until", false},
		"a removal":     {&View{Members: []Member{a, b, {MachineName: "m3", Zone: "c", Gone: true}}}, two, "Add a machine", false},
		"no report":     {&View{Members: []Member{a, b, {MachineName: "m3"}}}, "the zone of m3 is not known", "Start that machine", true},
	} {
		if e := tc.view.Exposure(); e.Cause != tc.cause || !strings.Contains(e.Remedy.Plain(), tc.remedy) || e.Unknown != tc.unknown ||
			e.Ending != (tc.remedy == "wait until") {
			t.Errorf("%s: %q, %q, unknown: %v", name, e.Cause, e.Remedy.Plain(), e.Unknown)
		}
	}
}

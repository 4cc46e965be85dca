package cli

import (
	"reflect"
	"testing"
)

func TestRemedySteps(t *testing.T) {
	remedy := "Start m1 (systemctl start ashlar). Follow it (ashlar cluster tasks), or remove it (ashlar machine disk remove '/srv/a. b'). " +
		"Accept it: ashlar volume accept v. Or delete it (ashlar volume delete VOLUME@NAME)."
	actions := []actionOut{
		{Command: "cluster tasks"},
		{Command: "machine disk remove", Arguments: []string{"/srv/a. b"}},
		{Command: "volume accept", Arguments: []string{"v"}},
		{Command: "volume delete", Arguments: []string{"VOLUME@NAME"}},
	}
	want := []remedyStep{
		{"Start m1 (systemctl start ashlar).", nil},
		{
			"Follow it (ashlar cluster tasks), or remove it (ashlar machine disk remove '/srv/a. b').",
			[]string{"ashlar cluster tasks", "ashlar machine disk remove '/srv/a. b'"},
		},
		{"Accept it:", []string{"ashlar volume accept v"}},
		{"Or delete it.", []string{"ashlar volume delete VOLUME@NAME"}},
	}
	if got := remedySteps(remedy, actions); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

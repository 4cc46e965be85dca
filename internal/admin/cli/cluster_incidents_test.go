package cli

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

func TestStepsOfIncident(t *testing.T) {
	steps := apistate.NewSteps(action.Remedy{
		action.Words("Start m1. If it hums, wait."),
		action.Format("Follow it (%s), or remove it (%s).", action.Tasks, action.DiskRemove.With("/srv/a. b")),
		action.Format("It is old. Accept it: %s", action.VolumeAccept.With("v")),
	})
	for name, c := range map[string]struct {
		steps apistate.Steps
		want  string
	}{
		"with steps": {steps, `Warning: Down.
  Next:     Start m1. If it hums, wait.
            Follow it (ashlar cluster tasks), or remove it (ashlar machine disk remove '/srv/a. b').
                ashlar cluster tasks
                ashlar machine disk remove '/srv/a. b'
            It is old. Accept it:
                ashlar volume accept v
`},
		"from an earlier release": {nil, `Warning: Down.
  Next:     ` + steps.Plain() + `
                ashlar cluster tasks
                ashlar machine disk remove '/srv/a. b'
                ashlar volume accept v
`},
	} {
		incident := newIncidentOut(&metav1.Incident{Title: "Down", Remedy: steps.Plain(), Actions: steps.Actions(), Steps: c.steps})
		var got strings.Builder
		incident.write(&got)
		if got.String() != c.want {
			t.Errorf("%s:\n%s\nwant:\n%s", name, &got, c.want)
		}
	}
}

package cli

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

func TestStepsOfIncident(t *testing.T) {
	steps := apistate.NewSteps(action.Remedy{
		action.Words("Start m1. If it hums, wait."),
		action.Format("Follow it (%s), or remove it (%s).", action.Tasks, action.DiskRemovePath.With("/srv/a. b")),
		action.Format("It is old. Accept it: %s", action.VolumeAccept.With("v")),
	})
	const want = `Warning: Down.
  Next:     Start m1. If it hums, wait.
            Follow it (ashlar cluster tasks), or remove it (ashlar disk remove '/srv/a. b').
                ashlar cluster tasks
                ashlar disk remove '/srv/a. b'
            It is old. Accept it:
                ashlar volume accept v
`
	var got strings.Builder
	(&incidentOut{Title: "Down"}).write(&got)
	writeAllSteps(&got, steps)
	if got.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &got, want)
	}
}

// TestNextStep: the plain status offers one command at most, and none that gives something up.
func TestNextStep(t *testing.T) {
	start := action.Words("Start it.")
	follow := action.Format("Follow it (%s).", action.Tasks)
	remove := action.Format("If it is lost, remove it (%s).", action.MachineRemove.With("m").If(action.Lost))
	either := action.Format("Follow it (%s), or cancel it (%s).", action.Tasks, action.ShutdownCancel.If(action.Otherwise))
	cancel := action.Format("Wait, or cancel it (%s).", action.ShutdownCancel.If(action.Otherwise))
	for want, remedy := range map[string]action.Remedy{
		"Start it.": {start},
		"Start it. Follow it. ashlar cluster tasks":                     {start, follow},
		"Start it. Start it. " + moreSteps:                              {start, start, follow},
		"Start it. " + moreSteps:                                        {start, remove, follow},
		"Follow it. ashlar cluster tasks " + moreSteps:                  {follow, follow},
		"Follow it, or cancel it. ashlar cluster tasks " + moreCommands: {either},
		"Wait, or cancel it. " + moreCommands:                           {cancel},
		"Wait, or run ashlar cluster tasks.":                            {action.Format("Wait, or run %s.", action.Tasks.If(action.Otherwise))},
	} {
		var out strings.Builder
		writeNextStep(&out, apistate.NewSteps(remedy))
		if got := strings.Join(strings.Fields(out.String()), " "); got != "Next: "+want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

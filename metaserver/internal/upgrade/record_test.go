package upgrade

import (
	"encoding/json"
	"testing"
)

// TestStoredRemedy: the steps survive storage, and do not outlast a remedy that was replaced without them.
func TestStoredRemedy(t *testing.T) {
	stopped := &Record{State: Stopped}
	stopped.setRemedy(proceed)
	stored, err := json.Marshal(stopped)
	if err != nil {
		t.Fatal(err)
	}
	read := &Record{}
	if err := json.Unmarshal(stored, read); err != nil {
		t.Fatal(err)
	}
	steps := progress(read, &Cluster{}, "").GetRemedySteps()
	if len(steps) != 2 || steps[0].GetActions()[0].GetCommand() != "cluster upgrade resume" {
		t.Errorf("%s has the steps %v", stored, steps)
	}

	read.Remedy = "Start m2."
	if got := progress(read, &Cluster{}, ""); got.GetRemedy() != read.Remedy || len(got.GetRemedySteps()) > 0 {
		t.Errorf("with another remedy: %v", got)
	}
}

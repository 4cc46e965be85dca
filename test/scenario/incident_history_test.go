package scenario

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestIncidentHistory: a machine returns with an empty disk, which is filled again. That is one incident, although the
// metaserver restarts meanwhile.
func TestIncidentHistory(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "metaservers=1 chunkservers=3 gateways=3 workers=0")
		// after runs some steps, and returns the only incident.
		after := func(steps ...string) *metav1.IncidentRecord {
			t.Helper()
			for _, step := range steps {
				r.script.Must("%s", step)
			}
			list, err := r.Admin.ListIncidents(t.Context(), &metav1.ListIncidentsRequest{})
			must(t, err)
			if len(list.GetIncidents()) != 1 {
				t.Fatalf("the incidents are %v, after these events:\n%s", list, r.run("cluster events"))
			}
			says(t, list.GetIncidents()[0].GetTitle(), "Machine machine-3 is down")
			return list.GetIncidents()[0]
		}

		first := after("ashlar volume create old --size 8MiB", "write old a", "power-off machine-3", "wait alarm machine-down", "sleep 5s")
		says(t, first.GetImpact(), "I/O continues")
		r.restartMetaservers()
		if i := after("sleep 20s"); i.GetEndedUnixMs() != 0 {
			t.Errorf("the failover has ended the incident: %v", i)
		}
		last := after("disk chunkserver-3 lose", "power-on machine-3", "wait healthy", "sleep 5s")
		if last.GetStartedUnixMs() != first.GetStartedUnixMs() || last.GetEndedUnixMs() <= last.GetStartedUnixMs() {
			t.Errorf("the incident began as %v, and has ended as %v", first, last)
		}
	})
}

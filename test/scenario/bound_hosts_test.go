package scenario

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestHostsOfBoundVolumes: a driver's nodes log in with a name for each volume. Incidents and lists name the nodes, each once.
func TestHostsOfBoundVolumes(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		for n := range 6 {
			name := fmt.Sprint("pvc", n)
			r.CreateVolume(name, mib)
			_, err := r.Admin.BindVolume(t.Context(), &metav1.BindVolumeRequest{Volume: name, Host: fmt.Sprint("node", n%2)})
			must(t, err)
		}
		const want = "HOST INITIATOR SESSIONS VOLUMES node0 one for each volume 0 pvc0, pvc2, pvc4 node1 one for each volume 0 pvc1, pvc3, pvc5"
		if got := strings.Join(strings.Fields(r.run("target hosts")), " "); got != want {
			t.Error(got)
		}
		r.script.Must("kill chunkserver-3")
		r.script.Must("wait alarm chunkserver-down")
		r.script.Must("sleep 5s")
		status, err := r.Admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{})
		must(t, err)
		if i := status.GetIncidents()[0]; !slices.Equal(i.GetHosts(), []string{"node0", "node1"}) || i.GetHostCount() != 2 {
			t.Errorf("the incident is %v", i)
		}

		_, err = r.Admin.UnbindVolume(t.Context(), &metav1.UnbindVolumeRequest{Volume: "pvc1"})
		must(t, err)
		says(t, r.run("cluster audit --limit 1"), `"host_names":["node1"]`)
	})
}

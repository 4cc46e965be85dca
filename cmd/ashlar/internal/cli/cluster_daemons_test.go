package cli

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// deadMachine is a cluster whose machine m2 is down. Gateway g has no machine.
type deadMachine struct {
	metav1.UnimplementedAdminServer
}

func (deadMachine) ClusterStatus(context.Context, *metav1.ClusterStatusRequest) (*metav1.ClusterStatusReply, error) {
	return &metav1.ClusterStatusReply{
		Machines: []*metav1.Machine{{Name: "m2", Address: "b", State: "down", KnownDaemons: []*metav1.MachineDaemon{
			{Role: "metaserver", Name: "meta-2", Address: "b:1", State: "down"},
			{Role: "gateway", Name: "m2", State: "down"},
			{Role: "console", Address: "b:3", State: "down"},
		}}},
		DownMetaservers: []*metav1.Metaserver{{Name: "meta-2", Address: "b:1"}},
		Gateways:        []*metav1.Gateway{{Name: "g", Portals: []string{"a:2"}, Up: true}, {Name: "m2", Portals: []string{"b:2"}}},
		Problems:        []string{"Machine down. Start it.", "Gateway down. Restart it."},
		Alarms: []*metav1.Alarm{
			{Id: "machine-down", Text: "Machine down.", Remedy: "Start it."},
			{Id: "gateway-down", Text: "Gateway down.", Remedy: "Restart it.", PartOf: "machine-down"},
		},
	}, nil
}

// TestStatusOfADeadMachine: people see one problem, and programs all alarms.
func TestStatusOfADeadMachine(t *testing.T) {
	meta := metatest.Serve(t, deadMachine{})
	out, _, err := run(t, meta, "cluster", "status")
	const want = "Machine m2: b, down Metaserver meta-2: b:1, down Gateway m2: b:2, down Console: b:3, down Gateway g: a:2, up, 0 sessions " +
		"Problem: Machine down. Start it."
	if err != nil || !strings.HasSuffix(strings.Join(strings.Fields(out), " "), want) || !strings.Contains(out, "problems: 1") || !strings.Contains(out, "\nGateway g:") {
		t.Errorf("%v\n%s", err, out)
	}
	if out, _, _ = run(t, meta, "cluster", "status", "--check"); out != "WARNING: machine-down, gateway-down\nMachine down. Start it.\n" {
		t.Errorf("--check printed %q", out)
	}
	out, _, err = run(t, meta, "cluster", "status", "-o", "json")
	var o statusOut
	if err != nil || json.Unmarshal([]byte(out), &o) != nil || len(o.Problems) != 2 || o.Alarms[1].PartOf != "machine-down" || len(o.Metaservers) != 0 {
		t.Errorf("%v\n%s", err, out)
	}
}

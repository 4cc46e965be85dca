//go:build e2e

package platforms

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// sanitySkips are the reasons for which csi-sanity may skip a test, each with the capability that the driver must then not claim.
var sanitySkips = map[string]string{
	"ControllerPublishVolume.readonly field not supported": "PUBLISH_READONLY",
	"SNAPSHOT_ACCESSIBILITY_CONSTRAINTS not supported":     "SNAPSHOT_ACCESSIBILITY_CONSTRAINTS",
	"No MaxVolumesPerNode":                                 "max_volumes_per_node",
}

// TestCSISanity runs csi-sanity in the VM against the controller and the node: with file systems, and with raw block volumes.
func TestCSISanity(t *testing.T) {
	e2e.SkipForeign(t)
	program := testenv.Tool(t, "csi-sanity")
	r := newCSIRig(t, 2)
	r.share(t, program, "csi-sanity")
	g := r.boot(t, "node-1")
	g.startDriver(t, "--controller", "--prefix", "k8s-", "--api", r.cl.Console(), "--token-file", "/mnt/token")
	claimed := claimedCapabilities(t, g)
	for _, accessType := range []string{"mount", "block"} {
		out, err := g.try(fmt.Sprintf(`echo 'iops: "5000"' >/run/csi/mutable.yaml
			/mnt/csi-sanity --csi.endpoint unix:///run/csi/socket --csi.testvolumeaccesstype %s --csi.testnodevolumeattachlimit \
			--csi.testvolumesize %d --csi.testvolumeexpandsize %d --csi.testvolumemutableparameters /run/csi/mutable.yaml \
			--csi.mountdir /var/lib/kubelet/pod --csi.stagingdir /var/lib/kubelet/staging \
			--ginkgo.no-color --ginkgo.seed 1 --ginkgo.json-report /run/csi/report.json`, accessType, 16<<20, 32<<20))
		if err != nil {
			t.Fatalf("csi-sanity with %s: %v\n%s", accessType, err, out)
		}
		checkSanityReport(t, accessType, claimed,
			g.sh(t, `jq -c '[.[0].SpecReports[] | {Name: .LeafNodeText, State, Reason: .Failure.Message}]' /run/csi/report.json`))
		g.checkClean(t)
		if list := e2e.Admin(t, r.cl, "volume", "list"); strings.Contains(list, "k8s-") {
			t.Errorf("volumes are left:\n%s", list)
		}
	}
}

// claimedCapabilities returns the names of what the driver claims.
func claimedCapabilities(t *testing.T, g *csiGuest) map[string]bool {
	t.Helper()
	plugin, err := csi.NewIdentityClient(g.conn).GetPluginCapabilities(t.Context(), &csi.GetPluginCapabilitiesRequest{})
	e2e.Must(t, err)
	controller, err := csi.NewControllerClient(g.conn).ControllerGetCapabilities(t.Context(), &csi.ControllerGetCapabilitiesRequest{})
	e2e.Must(t, err)
	info, err := g.NodeGetInfo(t.Context(), &csi.NodeGetInfoRequest{})
	e2e.Must(t, err)
	claimed := map[string]bool{"max_volumes_per_node": info.GetMaxVolumesPerNode() > 0}
	for _, c := range plugin.GetCapabilities() {
		claimed[c.GetService().GetType().String()] = true
	}
	for _, c := range controller.GetCapabilities() {
		claimed[c.GetRpc().GetType().String()] = true
	}
	return claimed
}

func checkSanityReport(t *testing.T, accessType string, claimed map[string]bool, report string) {
	t.Helper()
	var specs []struct{ Name, State, Reason string }
	e2e.Must(t, json.Unmarshal([]byte(report), &specs))
	count := map[string]int{}
	for _, s := range specs {
		count[s.State]++
		capability, expected := sanitySkips[s.Reason]
		switch {
		case s.State == "passed":
		case s.State == "pending": // disabled in csi-sanity's source
			t.Logf("pending: %s", s.Name)
		case s.State == "skipped" && expected && !claimed[capability]:
			t.Logf("skipped without %s: %s", capability, s.Name)
		default:
			t.Errorf("%s: %s: %s", s.Name, s.State, s.Reason)
		}
	}
	t.Logf("%s: %v", accessType, count)
	if count["passed"] == 0 {
		t.Error("no test passed")
	}
}

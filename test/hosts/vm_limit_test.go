//go:build e2e

package hosts

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestVMLimit has open-iscsi keep deep queues on volumes at the lowest limits. It gets no more than the limits, no command
// fails or times out, and a LUN without a limit in the same session is not held up.
func TestVMLimit(t *testing.T) {
	const own, shared = "iqn.2026-11.dev.ashlar.test:own", "iqn.2026-11.dev.ashlar.test:shared"
	cl := e2e.StartCluster(t, cluster.Options{})
	for target, volumes := range map[string][]string{own: {"own"}, shared: {"shared", "neighbour"}} {
		e2e.Admin(t, cl, "target", "create", target)
		e2e.Admin(t, cl, "target", "allow", target, "--initiator", "*")
		for lun, name := range volumes {
			e2e.Admin(t, cl, "volume", "create", name, "--size", "512MiB")
			e2e.Admin(t, cl, "target", "map", target, "--lun", fmt.Sprint(lun), "--volume", name)
		}
		e2e.Admin(t, cl, "volume", "limit", volumes[0], "--iops", "100", "--bandwidth", "10MiB")
	}
	type rates struct{ commands, kib int }
	results := map[string]rates{}
	guestWith(t, func(line string) {
		var name string
		var r rates
		if _, err := fmt.Sscanf(line, "result %s %d %d", &name, &r.commands, &r.kib); err == nil {
			results[name] = r
		}
	}, "limit.sh", cl.Portals[0], own, shared)
	t.Logf("%+v", results)
	for _, name := range []string{"small", "shared", "large"} {
		if r := results[name]; r.commands == 0 || r.commands > 115 || r.kib > 11.5*1024 { // with the burst of 1 s
			t.Errorf("%s: %+v", name, r)
		}
	}

	var gateways []struct {
		AdminAddress string `json:"admin_address"`
	}
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "gateway", "list", "-o", "json")), &gateways))
	metrics := e2e.HTTPText(gateways[0].AdminAddress, "/metrics")
	for series, want := range map[string]int{
		`aborted_commands_total 0`:                1,
		`logins_total{result="done"} 2`:           1,
		`volume_limit{unit="commands",volume=`:    2,
		`volume_limit_share{unit="bytes",volume=`: 2,
		`volume_limited_seconds_total{volume=`:    2,
	} {
		if got := strings.Count(metrics, "\nashlar_gateway_"+series); got != want {
			t.Errorf("%d series begin with %s, want %d", got, series, want)
		}
	}
	for line := range strings.Lines(metrics) {
		if strings.HasPrefix(line, "ashlar_gateway_volume_limit") {
			t.Log(strings.TrimSpace(line))
		}
	}
}

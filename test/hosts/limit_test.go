//go:build e2e

package hosts

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// TestLimit: an IOPS limit holds on one gateway and across two, the statistics show it, and its removal takes effect.
func TestLimit(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	r := &e2e.Readers{T: t, Target: initiator.Config{Target: cl.Target, LUN: cl.LUN}, Size: 4096}
	first, second := r.Login(cl.Portals[0], "first"), r.Login(cl.Portals[1], "second")
	e2e.Admin(t, cl, "volume", "limit", "demo", "--iops", "100")
	r.Read(first)
	r.Bounded("one busy gateway", 100, func() {
		e2e.Eventually(t, "volume show has the time at the limit", func() bool {
			var v struct{ Limited float64 }
			e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "volume", "show", "demo", "-o", "json")), &v))
			return v.Limited > 0.5
		})
	})
	r.Holds("one busy gateway", 100, e2e.LimitSpan)
	r.Read(second)
	r.Holds("two busy gateways", 100, e2e.LimitSpan)
	e2e.Eventually(t, "top has the limit", func() bool { return strings.Contains(e2e.Admin(t, cl, "top"), "AT LIMIT") })
	e2e.Admin(t, cl, "volume", "limit", "demo", "--remove")
	r.Exceeds(100)
}

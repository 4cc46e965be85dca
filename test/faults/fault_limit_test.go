//go:build e2e

package faults

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// TestFaultLimit: in a closed cluster, a bandwidth limit holds through a failover, without any metaserver, and through the
// restart of a gateway.
func TestFaultLimit(t *testing.T) {
	const limit, span = 40, 2 * e2e.LimitSpan // 10 MiB/s in reads of 256 KiB
	f, host := closedFleet(t)
	host.Stop()
	host.Client.Close()
	f.user("anna", "operator")
	f.user("ben", "viewer")
	f.on("m1", "target allow "+fleetTarget+" --initiator * --yes")
	f.refused("ben", "volume limit payroll --iops 100", "operator")
	f.on("anna", "volume limit payroll --bandwidth 10MiB")
	e2e.Says(t, f.on("ben", "volume limit payroll"), "10MiB/s")
	e2e.Says(t, f.on("m1", "cluster audit"), "anna", "LimitVolume", "10485760")

	r := &e2e.Readers{T: t, Target: initiator.Config{Target: fleetTarget}, Size: 256 << 10}
	g1 := f.daemons["c3/gateway"].listen
	g2 := f.daemons["g1/gateway"].listen
	r.Read(r.Login(g1, "first"))
	stop := r.Read(r.Login(g2, "second"))
	r.Holds("two gateways", limit, span)

	r.Bounded("a failover", limit, func() {
		f.kill("m1/metaserver")
		f.await("the gateways report to the standby", func() bool {
			var v struct{ Limited float64 }
			out, err := f.command("m1", "volume show payroll -o json").Output()
			return err == nil && json.Unmarshal(out, &v) == nil && v.Limited > 0.5
		})
	})
	r.Holds("after the failover", limit, span)

	f.kill("m2/metaserver")
	r.Bounded("no metaserver", limit, func() { time.Sleep(span) })
	f.start("m1/metaserver", "m2/metaserver")

	stop()
	f.kill("g1/gateway")
	r.Holds("one gateway is down", limit, span)
	r.Bounded("its restart", limit, func() {
		f.start("g1/gateway")
		r.Read(r.Login(g2, "second"))
		time.Sleep(span)
	})
	r.Holds("after its restart", limit, span)

	f.on("anna", "volume limit payroll --bandwidth none")
	r.Exceeds(limit)
}

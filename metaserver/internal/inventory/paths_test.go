package inventory

import (
	"context"
	"fmt"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// sessions reports the hosts that are logged in at a gateway, and a discovery session.
func (v *bench) sessions(gateway uint64, hosts ...string) {
	all := []*metav1.Session{{Initiator: "discovery"}}
	for _, h := range hosts {
		all = append(all, &metav1.Session{Initiator: h, Target: "DB"})
	}
	v.Paths.Report(gateway, all, nil)
}

func TestLostPaths(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.sessions(1, "Both", "one")
		v.sessions(2, "both")
		v.is("with all gateways", v.Paths.Lost(), "[]")
		v.is("if both stop", v.Paths.Lost(1, 2), "[{{both db} 1 true gateway-down 0 {  0}} {{both db} 2 true gateway-down 0 {  0}} {{one db} 1 true gateway-down 0 {  0}}]")

		const lost = "[{{both db} 1 false gateway-down 0 {  0}} {{one db} 1 true gateway-down 0 {  0}}]"
		v.gateways[1] = false
		v.sessions(1) // a gateway that is stopping has asked its hosts to log out
		v.is("without gateway 1", v.Paths.Lost(), lost)
		v.failover()
		v.is("in the next term", v.Paths.Lost(), lost)

		v.unbound = "one"
		v.is("after an unbind", v.Paths.Lost(), "[{{both db} 1 false gateway-down 0 {  0}}]")
		delete(v.gateways, 1)
		v.is("after the gateway's removal", v.Paths.Lost(), "[]")
		v.sessions(2)
		v.failover()
		records, _ := v.stored(pathTable)
		v.is("the records at the end", records, "0")
	})
}

// A host that ends its other session was switched off, whether before or after its gateway counts as down.
func TestLogoutDropsLostPaths(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.sessions(1, "early", "late", "stays")
		v.sessions(2, "early", "late", "stays")
		v.sessions(2, "early", "late")
		v.sessions(1, "early", "late", "stays") // this host still uses gateway 1
		v.sessions(2, "late")
		v.gateways[1] = false
		v.sessions(2)
		v.is("the lost paths", v.Paths.Lost(), "[{{stays db} 1 true gateway-down 0 {  0}}]")
	})
}

// Changes that etcd did not take are stored later, in as many transactions as they need.
func TestRunStoresAllPaths(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		hosts := make([]string, 2*metastore.BatchMax+1)
		for i := range hosts {
			hosts[i] = fmt.Sprint("host-", i)
		}
		v.sessions(1, hosts...)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if err := v.Step(canceled); err == nil {
			t.Error("a step succeeds after its context is done")
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		v.refused(v.Run(ctx), "deadline")
		v.open()
		v.is("the paths in the next term", len(v.Paths.Lost(1)), fmt.Sprint(len(hosts)))
	})
}

// A path that does not respond is not lost yet, but no other path may rely on it.
func TestDeadPaths(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.sessions(1, "host")
		v.sessions(2, "host")
		v.Paths.Report(1, []*metav1.Session{{Initiator: "host", Target: "db", Unresponsive: true}}, nil)
		v.is("with an overdue ping", v.Paths.Lost(), "[]")
		v.is("if the other gateway stops", v.Paths.Lost(2), "[{{host db} 2 true gateway-down 0 {  0}}]")

		timedOut := []*metav1.LostPath{{Initiator: "host", Target: "db", Cause: "timeout", SinceUnixMs: 7}}
		const lost = "[{{host db} 1 false timeout 7 {  0}}]"
		v.Paths.Report(1, nil, timedOut)
		v.is("after the timeout", v.Paths.Lost(), lost)
		v.is("if its own gateway stops", v.Paths.Lost(1), "[]")
		v.failover()
		v.Paths.Report(1, nil, timedOut)
		v.is("in the next term", v.Paths.Lost(), lost)

		v.Paths.Report(1, []*metav1.Session{{Initiator: "host", Target: "db"}, {Initiator: "host", Target: "db", NoLink: true}}, timedOut)
		v.is("with a working session at another portal", v.Paths.Lost(), "[]")

		v.Paths.Report(1, nil, timedOut)
		v.sessions(2)
		v.is("after a logout", v.Paths.Lost(), "[]")
		v.Paths.Report(1, nil, timedOut)
		v.is("while the gateway remembers the timeout", v.Paths.Lost(), "[]")
	})
}

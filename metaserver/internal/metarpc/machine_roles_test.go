package metarpc

import (
	"testing"

	"google.golang.org/grpc/peer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// TestReportNeedsTheRole: a machine without the role metaserver cannot pass for one with a standby or a console, at which
// administrators would enter their passwords.
func TestReportNeedsTheRole(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.certify(true)
		w.report()
		id := w.signer.Machine(t, trust.Gateway)
		ts := &trustServer{s: w.s}
		ctx := peer.NewContext(w.ctx, w.callerOf(id))
		w.boxes["machine-2"].off = true
		w.must(w.remove("machine-2", true))
		for _, daemon := range []string{"gateway g", "metaserver " + metaservers["m2"]} {
			_, err := ts.Follow(ctx, &metav1.FollowRequest{Daemon: daemon, Authority: w.authority, TimeUnixMs: w.now.UnixMilli()})
			w.must(err)
		}
		_, err := ts.ReportMachine(ctx, &metav1.ReportMachineRequest{ConsoleUrl: "https://192.0.2.66:7490/", Daemons: []*metav1.DaemonStatus{
			{Name: "gateway", Role: "gateway", State: "running"},
			{Name: "metaserver", Role: "metaserver", Address: metaservers["m2"], State: "running"},
			{Name: "console", Role: "console", Address: "192.0.2.66:7490", State: "running"},
		}})
		w.must(err)
		p := w.s.viewOf(w.ctx)
		for _, m := range p.Machines() {
			if m.GetId() == id.Machine().ID && (m.GetConsoleUrl() != "" || len(m.GetKnownDaemons()) != 1) {
				t.Errorf("the gateway's machine is %v", m)
			}
		}
		if p.HasStandbyBesides(termOf(w.ctx).Credentials.Find("machine-1").ID) {
			t.Error("the gateway's machine counts as a standby")
		}
	})
}

// TestStandbyIsACandidate: a metaserver that runs, but takes no part in the election, cannot take over.
func TestStandbyIsACandidate(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.servers = w.servers[:1]
		w.certify(true)
		w.report()
		_, err := (&trustServer{s: w.s}).ReportMachine(w.from("m2"), &metav1.ReportMachineRequest{Daemons: []*metav1.DaemonStatus{
			{Name: "metaserver", Role: "metaserver", Address: metaservers["m2"], State: "running"},
		}})
		w.must(err)
		if w.s.viewOf(w.ctx).HasStandbyBesides(termOf(w.ctx).Credentials.Find("machine-1").ID) {
			t.Error("it counts as a standby")
		}
	})
}

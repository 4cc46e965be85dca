package inventory

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

func TestRecordOutlivesMachineAndTerm(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.report(v.a, daemon("gateway", apistate.ProcessRunning))
		seen := time.Now()
		if m := v.machine(v.a); !m.Heard || m.Run != "run" || len(m.Processes) != 1 {
			t.Errorf("after a report: %+v", m)
		}
		time.Sleep(reportLife + time.Second)
		if m := v.machine(v.a); m.Processes != nil || m.Run != "" || m.Silent != reportLife+time.Second {
			t.Errorf("after a silence: %+v", m)
		}
		v.failover()
		time.Sleep(2 * unsupervisedAfter)
		m := v.machine(v.a)
		if m.Heard || !m.Supervised || m.SeenUnixMs != seen.UnixMilli() || m.Silent != 2*unsupervisedAfter {
			t.Errorf("in the next term: %+v", m)
		}
		v.is("the daemons", m.Daemons, "[{gateway gateway:1 }]")
		v.is("the address", v.Address(v.a.ID), "address of a")

		v.must(v.o.Credentials.Removals.RemoveMachine(t.Context(), "a", func(*auth.Machine) error { return nil }))
		v.failover()
		records, _ := v.stored(machineTable)
		v.is("the records after the removal", records, "0")
	})
}

func TestUnchangedReportsAreStoredRarely(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		_, before := v.stored(machineTable)
		for range 3 * refreshEvery / time.Second {
			v.report(v.a, daemon("gateway", apistate.ProcessRunning))
			v.must(v.Step(t.Context()))
			time.Sleep(time.Second)
		}
		_, after := v.stored(machineTable)
		v.is("the transactions", after-before, "3")
	})
}

func TestDaemonsWithoutSupervisor(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.report(v.a, daemon("gateway", apistate.ProcessRunning))
		time.Sleep(unsupervisedAfter)
		v.follow(v.a, "gateway g")
		v.is("supervised during a restart", v.machine(v.a).Supervised, "true")
		time.Sleep(time.Second)
		v.follow(v.a, "gateway g")
		if m := v.machine(v.a); m.Supervised || m.Daemons != nil || !slices.Equal(m.Following, []string{"gateway g"}) {
			t.Errorf("when started by hand: %+v", m)
		}
	})
}

func TestFailingDaemon(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		var restarts uint32
		after := func(d time.Duration, state, cause string) Process {
			time.Sleep(d)
			status := daemon("gateway", state)
			status.Restarts = restarts
			status.Error = cause
			v.report(v.a, status)
			return v.machine(v.a).Processes[0]
		}
		crash := func(d time.Duration, cause string) Process {
			restarts++
			after(d, apistate.ProcessFailed, cause)
			return after(time.Second, apistate.ProcessRunning, "")
		}
		after(0, apistate.ProcessFailed, "the port is in use")
		v.is("before the limit", after(failingAfter-time.Second, apistate.ProcessStarting, "").Failing, "false")
		v.is("at the limit", after(time.Second, apistate.ProcessStarting, ""), "{starting  0 true the port is in use}")
		v.is("once it runs", after(time.Second, apistate.ProcessRunning, "").Failing, "false")
		for range 2 * crashesMax {
			v.is("after rare crashes", crash(crashWindow, "killed").Failing, "false")
		}
		crash(time.Second, "killed")
		v.is("after frequent crashes", crash(time.Second, "out of memory"), "{running  8 true out of memory}")
		v.is("when it is stable", after(stableAfter, apistate.ProcessRunning, "").Failing, "false")
		after(0, apistate.ProcessFailed, "killed")
		v.is("when it is stopped", after(failingAfter, apistate.ProcessStopped, "").Failing, "false")
	})
}

func TestMetaserversOfMachines(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.candidates = []election.Candidate{{Name: "m", Address: "metaserver:1"}}
		v.report(v.a, daemon("metaserver", apistate.ProcessRunning))
		v.refused(v.RemoveMetaserver(t.Context(), "m"), "is up")
		v.failover()
		v.candidates = nil
		v.is("while it is down", v.machine(v.a).Metaservers, "[{m metaserver:1 }]")

		v.candidates = []election.Candidate{{Name: "m", Address: "elsewhere:1"}}
		v.follow(v.b, "metaserver elsewhere:1")
		v.failover()
		v.is("on its old machine", v.machine(v.a).Metaservers, "[]")
		v.candidates[0].Name = "renamed"
		v.follow(v.b, "metaserver elsewhere:1")
		v.failover()
		v.is("on its new machine", v.machine(v.b).Metaservers, "[{renamed elsewhere:1 }]")

		v.candidates = nil
		v.must(v.RemoveMetaserver(t.Context(), "renamed"))
		v.open()
		v.refused(v.RemoveMetaserver(t.Context(), "renamed"), "there is no metaserver")
	})
}

func TestBadReports(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.refused(v.Report(&trust.Machine{}, &metav1.ReportMachineRequest{}), "only a machine with a certificate")
		many := slices.Repeat([]*metav1.DaemonStatus{daemon("chunkserver", apistate.ProcessRunning)}, daemonsMax+1)
		v.refused(v.Report(v.a, &metav1.ReportMachineRequest{Daemons: many}), "remove some of its disks")
		v.is("the reports", len(v.Reports()), "0")

		text := "a\x1b[2J\n" + strings.Repeat("x", 10_000)
		v.must(v.Report(v.a, &metav1.ReportMachineRequest{
			Address: text, Zone: text, Version: text, ConfigError: text, Run: text, ConsoleUrl: "javascript:alert(1)",
			Installed: &metav1.InstalledBinary{Version: text, Error: text},
			Order:     &metav1.OrderStatus{Id: text, State: text, Step: text, Error: text},
			Daemons: []*metav1.DaemonStatus{{
				Name: text, Role: text, State: text, Error: text, Address: text, Dir: text, Version: text, Handover: &metav1.GatewayHandover{Refusal: text},
			}},
		}))
		kept := v.Reports()[v.a.ID].String()
		for _, bad := range []string{`\x1b`, `\n`, "javascript", strings.Repeat("x", errorMax)} {
			if strings.Contains(kept, bad) {
				t.Errorf("the report keeps %.20s", bad)
			}
		}
	})
}

// Administrators enter their passwords at a console, and an etcd member has all metadata.
func TestReportNeedsRoleForConsole(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		v.b.Roles = []trust.Role{trust.Gateway}
		for _, m := range []*trust.Machine{v.a, v.b} {
			v.must(v.Report(m, &metav1.ReportMachineRequest{ConsoleUrl: "https://192.0.2.1/", Daemons: []*metav1.DaemonStatus{
				daemon("console", apistate.ProcessRunning), daemon("etcd", apistate.ProcessRunning), daemon("metaserver", apistate.ProcessRunning), daemon("gateway", apistate.ProcessRunning),
			}}))
		}
		if m := v.machine(v.a); m.ConsoleURL == "" || len(m.Daemons) != 4 {
			t.Errorf("with the role: %+v", m.Record)
		}
		if m := v.machine(v.b); m.ConsoleURL != "" || len(m.Daemons) != 1 {
			t.Errorf("without the role: %+v", m.Record)
		}
	})
}

func TestOrders(t *testing.T) {
	test(t, func(t *testing.T, v *bench) {
		pending := func(id, state string) string {
			v.must(v.Report(v.a, &metav1.ReportMachineRequest{Order: &metav1.OrderStatus{Id: id, State: state}}))
			return v.Pending(v.a.ID).GetId()
		}
		v.Give(v.a.ID, &metav1.MachineOrder{Id: "first"})
		v.Give(v.a.ID, &metav1.MachineOrder{Id: "second"})
		v.Withdraw(v.a.ID, "first")
		v.is("the order of another machine", v.Pending(v.b.ID).GetId(), "")
		v.is("after the end of the replaced order", pending("first", apistate.OrderDone), "second")
		v.is("the status of an order that was not reported", v.OrderStatus(v.a.ID, "second").GetState(), "")
		v.is("while it runs", pending("second", apistate.OrderRunning), "second")
		v.is("after its end", pending("second", apistate.OrderFailed), "")
		time.Sleep(2 * reportLife)
		v.is("its status after a silence", v.OrderStatus(v.a.ID, "second").GetState(), apistate.OrderFailed)
		v.is("after a restart", pending("", ""), "")
		v.Give(v.a.ID, &metav1.MachineOrder{Id: "third"})
		v.Withdraw(v.a.ID, "third")
		v.is("after a withdrawal", pending("", ""), "")
	})
}

package metaserver_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// TestReportMachine: only a machine reports, only about itself, and nothing that it says reaches a screen or the audit log as it is.
func TestReportMachine(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		id, _ := machineOf(t, root, "second", "gateway")
		second := dialAs(t, id, d.address).Trust()
		audited := func() int { return len(must(root.ListAudit(t.Context(), &metav1.ListAuditRequest{}))(t).GetEntries()) }
		before := audited()
		q := &metav1.ReportMachineRequest{
			Address: "192.0.2.2", Zone: "a\x1b[2J\nb", ConsoleUrl: "javascript:alert(1)", Etcd: &metav1.EtcdOffer{},
			Daemons: []*metav1.DaemonStatus{{Name: "gateway", Role: "gateway", State: "failed", Error: strings.Repeat("ä", 5000)}},
		}
		_, err := dial(t, d.address).Trust().ReportMachine(t.Context(), q)
		wantCode(t, err, codes.Unauthenticated, "no certificate")
		must(second.ReportMachine(t.Context(), q))(t)
		all := must(root.ListMachines(t.Context(), &metav1.ListMachinesRequest{}))(t).GetMachines()
		if m := all[1]; all[0].GetSupervised() || !m.GetSupervised() || m.GetAddress() != "192.0.2.2" || m.GetZone() != "a [2J b" || m.GetConsoleUrl() != "" ||
			m.GetKnownDaemons()[0].GetError() != strings.Repeat("ä", 512) {
			t.Errorf("the machines are %v", all)
		}
		if r := d.Term().Inventory.Reports()[id.Machine().ID]; r.At.IsZero() || r.GetEtcd() != nil {
			t.Errorf("the report of a machine without the role metaserver is kept as %v", r)
		}
		if n := audited(); n != before {
			t.Errorf("%d audit entries, %d before the report", n, before)
		}
		for range 256 {
			q.Daemons = append(q.Daemons, &metav1.DaemonStatus{})
		}
		_, err = second.ReportMachine(t.Context(), q)
		wantCode(t, err, codes.ResourceExhausted, "the limit is 256")
	})
}

// TestMachineLoad: the statistics have the load of the machines that report one, except for a user with a prefix.
func TestMachineLoad(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		id, _ := machineOf(t, root, "second", "gateway")
		client := dialAs(t, id, d.address)
		figures := func(role, prefix string) []*metav1.MachineFigures {
			user := must(root.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: role, Role: role, Prefix: prefix, Replace: true}))(t)
			admin := dialAs(t, trust.User(must(trust.ParseInvitation(user.GetInvitation()))(t)), d.address).Admin()
			return must(admin.ShowFigures(t.Context(), &metav1.ShowFiguresRequest{}))(t).GetMachines()
		}
		load := &metav1.MachineLoad{Cpus: 4, CpuBusyPercent: 300, MemoryBytes: 8, MemoryUsedBytes: 9, SentBytesPerSecond: 7}
		must(client.Trust().ReportMachine(t.Context(), &metav1.ReportMachineRequest{Load: load}))(t)
		load.CpuBusyPercent, load.MemoryUsedBytes = 100, 8
		if got := figures("viewer", ""); len(got) != 1 || !proto.Equal(got[0], &metav1.MachineFigures{Id: id.Machine().ID, Name: "second", Load: load}) {
			t.Errorf("a viewer gets %v", got)
		}
		if got := figures("operator", "team-"); len(got) > 0 {
			t.Errorf("a user with a prefix gets %v", got)
		}
		must(client.Trust().ReportMachine(t.Context(), &metav1.ReportMachineRequest{}))(t)
		if got := figures("viewer", ""); len(got) > 0 {
			t.Errorf("after a report without a load: %v", got)
		}
	})
}

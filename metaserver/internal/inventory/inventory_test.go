package inventory

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// bench is an Inventory with the machines a and b. The test plays the supervisors and the gateways.
type bench struct {
	*Inventory
	t    *testing.T
	etcd *clientv3.Client
	a, b *trust.Machine
	// These are the results of the functions in Options.
	candidates []election.Candidate
	gateways   map[uint64]bool
	unbound    string
}

// test runs f in virtual time.
func test(t *testing.T, f func(t *testing.T, v *bench)) {
	t.Helper()
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		v := &bench{t: t, etcd: testetcd.New(t, "10.0.0.250:2379").Client(), gateways: map[uint64]bool{1: true, 2: true}}
		v.open()
		v.a = v.join("a")
		v.b = v.join("b")
		f(t, v)
	})
}

func (v *bench) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v *bench) refused(err error, text string) {
	v.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		v.t.Errorf("got %v, want an error with %q", err, text)
	}
}

// is compares a value by its default format.
func (v *bench) is(what string, got any, want string) {
	v.t.Helper()
	if fmt.Sprint(got) != want {
		v.t.Errorf("%s: got %v, want %s", what, got, want)
	}
}

func (v *bench) open() {
	v.t.Helper()
	store := storetest.NewTerm(v.t, v.etcd)
	sealer, err := seal.New(make([]byte, trust.SealKeySize))
	v.must(err)
	credentials, err := auth.Open(v.t.Context(), auth.Options{Store: store, Log: zap.NewNop(), Sealer: sealer, HasEtcd: func(string) bool { return false }})
	v.must(err)
	v.Inventory, err = Open(v.t.Context(), Options{
		Store: store, Log: zap.NewNop(), Credentials: credentials,
		Candidates: func() []election.Candidate { return v.candidates },
		Gateways:   func() map[uint64]bool { return maps.Clone(v.gateways) },
		Serves:     func(_, initiator string) bool { return initiator != v.unbound },
	})
	v.must(err)
}

// failover stores the changes, and begins the next term.
func (v *bench) failover() {
	v.t.Helper()
	v.must(v.Step(v.t.Context()))
	v.open()
}

func (v *bench) join(name string) *trust.Machine {
	v.t.Helper()
	request, err := trust.NewRequest(name)
	v.must(err)
	signed, err := v.o.Credentials.Init(v.t.Context(), &auth.CertificateRequest{Name: name, CSR: request.GetRequest(), Time: time.Now()}, trust.Roles, auth.AccessMixed)
	v.must(err)
	return &trust.Machine{ID: signed.Machine.ID, Name: name, Roles: trust.Roles}
}

func (v *bench) report(m *trust.Machine, daemons ...*metav1.DaemonStatus) {
	v.t.Helper()
	v.must(v.Report(m, &metav1.ReportMachineRequest{Address: "address of " + m.Name, Run: "run", Daemons: daemons}))
}

// follow is the call that a daemon makes, with or without a supervisor.
func (v *bench) follow(m *trust.Machine, daemon string) {
	v.t.Helper()
	_, err := v.o.Credentials.Followers.Follow(v.t.Context(), &trust.Caller{Machine: *m}, &auth.Report{Daemon: daemon, Time: time.Now()})
	v.must(err)
}

func (v *bench) machine(m *trust.Machine) *Machine {
	v.t.Helper()
	for _, found := range v.Machines() {
		if found.ID == m.ID {
			return found
		}
	}
	v.t.Fatalf("there is no machine %s", m.Name)
	return nil
}

// stored returns the number of records in a table, and the revision of etcd.
func (v *bench) stored(table string) (records, revision int64) {
	v.t.Helper()
	reply, err := v.etcd.Get(v.t.Context(), storetest.Prefix+"/"+table+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	v.must(err)
	return reply.Count, reply.Header.Revision
}

func daemon(role, state string) *metav1.DaemonStatus {
	return &metav1.DaemonStatus{Name: role, Role: role, Address: role + ":1", State: state}
}

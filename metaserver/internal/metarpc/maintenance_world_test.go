package metarpc

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/peer"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// rackRecoverAfter is the recover-after of a rack.
const rackRecoverAfter = 10 * time.Second

// rack is a site whose chunkservers are on machines. Each machine also has a gateway, and a supervisor that obeys orders.
type rack struct {
	*site
	machines   []*rackMachine
	candidates []election.Candidate
	authority  []byte
	// stops has the roles in the order in which they stopped.
	stops []string
}

type rackMachine struct {
	id, name      string
	caller        *peer.Peer
	disk, gateway uint64
	off, byHand   bool
	run           int
	stopped       []string
	order         *metav1.OrderStatus
}

func newRack(t *testing.T, machines int) *rack {
	w := &rack{site: &site{t: t, now: time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC), disks: map[uint64]*siteDisk{}}}
	w.candidates = []election.Candidate{{Name: "meta", Address: "198.51.100.1:7400", Instance: "first"}}
	w.etcd = testetcd.New(t, "10.0.0.250:2379").Client()
	w.elect(false)
	r, err := trust.NewRequest("admin")
	w.must(err)
	signed, err := w.term().Credentials.Init(w.ctx, &auth.CertificateRequest{Name: "admin", CSR: r.GetRequest(), Time: w.now}, trust.Roles, auth.AccessMixed)
	w.must(err)
	w.authority = signed.Machine.Authority
	signer := trusttest.Closed(t)
	for n := range machines {
		id := signer.Machine(t, trust.Roles...)
		m := &rackMachine{id: id.Machine().ID, name: id.Machine().Name, caller: (&world{t: t}).callerOf(id)}
		w.machines = append(w.machines, m)
		w.as(m, func() {
			w.follow()
			m.disk = w.add(n + 1)
			w.registerGateway(m)
		})
	}
	w.pass(7)
	return w
}

// as runs f with the certificate of a machine.
func (w *rack) as(m *rackMachine, f func()) {
	ctx := w.ctx
	w.ctx = peer.NewContext(ctx, m.caller)
	f()
	w.ctx = ctx
}

func (w *rack) follow() {
	_, err := (&trustServer{s: w.s}).Follow(w.ctx, &metav1.FollowRequest{
		Daemon: "gateway", Authority: w.authority, ExpiresUnixMs: w.now.Add(trust.Life).UnixMilli(), TimeUnixMs: w.now.UnixMilli(),
	})
	w.must(err)
}

func (w *rack) registerGateway(m *rackMachine) {
	r, err := (&nodeServer{s: w.s}).RegisterGateway(w.ctx, &metav1.RegisterGatewayRequest{
		Name: m.name, Portals: []string{fmt.Sprintf("192.0.2.%d:3260", m.disk)}, Level: uint32(level.Newest),
	})
	w.must(err)
	m.gateway = r.GetId()
}

// elect begins a term.
func (w *rack) elect(restored bool) {
	w.terms++
	ctx, log, valid, now := w.t.Context(), zap.NewNop(), func() bool { return true }, func() time.Time { return w.now }
	key, candidates := fmt.Sprint(w.prefix(), "/election/", w.terms), func() []election.Candidate { return w.candidates }
	put, err := w.etcd.Put(ctx, key, "")
	w.must(err)
	store, err := metastore.Open(ctx, metastore.Options{Etcd: etcdclient.Of(w.etcd), Prefix: w.prefix(), ElectionKey: key, Revision: put.Header.Revision, Valid: valid})
	w.must(err)
	t := &Term{Valid: valid, Exports: NewExports(log), EtcdProblem: store.Problem, Audit: &store.Audit, Level: store.Level(), Applied: store.Applied}
	t.History, err = metabackup.OpenHistory(ctx, store, time.Now)
	w.must(err)
	t.Topology, err = topology.Open(ctx, topology.Options{
		Store: store, Log: log, Level: store.Level(), Arrange: placement.CopysetTargets{Replicas: 3, PerServer: 3}, DownAfter: 5 * time.Second,
		Limits: placement.Limits{Operations: 8, PerServer: 8, RecoverAfter: rackRecoverAfter}, Now: now, Rand: rand.New(rand.NewPCG(1, 2)),
	})
	w.must(err)
	t.Catalog, err = catalog.Open(ctx, catalog.Options{Store: store, Log: log, Space: t.Topology})
	w.must(err)
	sealer, err := seal.New(make([]byte, trust.SealKeySize))
	w.must(err)
	t.Credentials, err = auth.Open(ctx, auth.Options{Store: store, Log: log, Now: now, Sealer: sealer, Release: t.Topology.Release})
	w.must(err)
	t.Inventory, err = inventory.Open(ctx, inventory.Options{
		Store: store, Log: log, Credentials: t.Credentials, Candidates: candidates, Gateways: t.Topology.Gateways.States, Now: now,
	})
	w.must(err)
	t.Maintenance, err = maintenance.Open(ctx, maintenance.Options{
		Store: store, Log: log, Topology: t.Topology, Credentials: t.Credentials, Inventory: t.Inventory, Candidates: candidates,
		Local: func() string { return "" }, Restored: restored, Now: now,
	})
	w.must(err)
	w.s = New(Options{Log: log, Candidates: candidates, StartGrace: 5 * time.Second})
	w.s.Begin(t)
	w.ctx = context.WithValue(ctx, termKey{}, w.s.mu.term)
}

// pass lets time pass, with the calls of all machines each second.
func (w *rack) pass(seconds int) {
	for range seconds {
		w.now = w.now.Add(time.Second)
		for _, m := range w.machines {
			w.disks[m.disk].down = m.off || slices.Contains(m.stopped, "chunkserver")
		}
		for _, m := range w.machines {
			if !m.off {
				w.as(m, func() { w.call(m) })
			}
		}
		w.must(w.term().Inventory.Step(w.ctx))
		w.must(w.term().Maintenance.Step(w.ctx))
		w.must(w.term().Topology.Tick(w.ctx))
	}
}

func (w *rack) call(m *rackMachine) {
	if d := w.disks[m.disk]; !d.down {
		w.beat(d)
	}
	if !slices.Contains(m.stopped, "gateway") {
		w.follow()
		_, err := (&nodeServer{s: w.s}).GatewayHeartbeat(w.ctx, &metav1.GatewayHeartbeatRequest{Id: m.gateway, Level: uint32(level.Newest)})
		w.must(err)
		_, err = (&nodeServer{s: w.s}).ReportSessions(w.ctx, &metav1.ReportSessionsRequest{Gateway: m.gateway})
		w.must(err)
	}
	if m.byHand {
		return
	}
	q := &metav1.ReportMachineRequest{Address: fmt.Sprint("192.0.2.", m.disk), Zone: m.name, Run: fmt.Sprint("run-", m.run), Order: m.order}
	for _, role := range []string{"chunkserver", "gateway"} {
		d := &metav1.DaemonStatus{Name: role, Role: role, Address: q.GetAddress() + ":7500", State: inventory.Running}
		if q.Daemons = append(q.Daemons, d); slices.Contains(m.stopped, role) {
			d.State = inventory.Stopped
		}
	}
	r, err := (&trustServer{s: w.s}).ReportMachine(w.ctx, q)
	w.must(err)
	o := r.GetOrder()
	if o == nil || o.GetId() == m.order.GetId() {
		return
	}
	if m.order = (&metav1.OrderStatus{Id: o.GetId(), State: inventory.OrderDone}); o.GetStop().GetRun() != q.GetRun() {
		m.order.State = inventory.OrderFailed
		return
	}
	for _, role := range o.GetStop().GetRoles() {
		if !slices.Contains(m.stopped, role) && role != "console" && role != "etcd" {
			w.stops = append(w.stops, role)
		}
	}
	m.stopped = o.GetStop().GetRoles()
}

// boot starts a machine, or restarts it.
func (m *rackMachine) boot() { m.off, m.stopped, m.order, m.run = false, nil, nil, m.run+1 }

func (w *rack) until(event string, happened func() bool) {
	w.t.Helper()
	for i := 0; !happened(); i++ {
		if w.pass(1); i > 100 {
			w.t.Fatalf("never: %s\n%s", event, strings.Join(w.s.Status(w.ctx).GetProblems(), "\n"))
		}
	}
}

// alarms returns the ids of the alarms that people see, except for the one about a new term.
func (w *rack) alarms() string {
	var ids []string
	for _, a := range w.s.Status(w.ctx).GetAlarms() {
		if a.GetPartOf() == "" && a.GetId() != "metaserver-young" {
			ids = append(ids, a.GetId())
		}
	}
	return strings.Join(ids, " ")
}

// calm lets time pass, and checks each second that these are the alarms, and that no replica is being replaced.
func (w *rack) calm(seconds int, alarms string) {
	w.t.Helper()
	for i := range seconds {
		w.pass(1)
		s := w.s.Status(w.ctx)
		if got := w.alarms(); got != alarms || slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetPartOf() != "" }) {
			w.t.Fatalf("after %d s: the alarms are %q, want only %q", i+1, s.GetProblems(), alarms)
		}
		if slices.ContainsFunc(w.term().Topology.View().Copysets, func(c topology.Copyset) bool { return c.Record.Op != nil }) {
			w.t.Fatalf("after %d s: a replica is being replaced", i+1)
		}
	}
}

func (w *rack) replicasOn(m *rackMachine) uint32 { return w.chunkserver(m.disk).GetCopysets() }

func (w *rack) begin(m *rackMachine, d time.Duration) error {
	return w.term().Maintenance.Begin(w.ctx, m.name, d, func() error { return nil })
}

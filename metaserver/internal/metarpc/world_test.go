package metarpc

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// world is a metaserver on a clock of its own, with a model of the other daemons and of the network. Daemons have the names
// c1 to c3, g1 and g2; m is the active metaserver. The scenarios compare the exact text and second of each alarm, and skip
// hours, so they cannot use package testcluster.
type world struct {
	t       *testing.T
	etcd    *clientv3.Client
	now     time.Time
	s       *Server
	ctx     context.Context // of a call in the present term
	servers []election.Candidate

	daemons  map[string]*model
	dropped  map[[2]string]bool      // from, to
	broken   map[[2]string]time.Time // since
	copysets map[uint64]*group
	idle     bool
	// perServer is the setting copysets-per-chunkserver of the next term.
	perServer int

	boxes map[string]*box // by name
	// authority is the hash of the certificate authority, once there are machines.
	authority []byte
	signer    *trusttest.Cluster
	// said has the errors of the scenario's commands.
	said []string
	// site is nil until the cluster has a repository.
	site *backupSite
}

// model is a chunkserver or a gateway.
type model struct {
	id, run, size uint64
	stopped, hung bool
	// slow: its replicas take no entries.
	slow bool
	list []string
	// unannounced: a gateway serves only its own machine.
	unannounced bool
	// hosts are logged in at a gateway.
	hosts []string
	// cause and restarts are what a supervisor reports.
	cause    string
	restarts uint32
}

// group is a copyset.
type group struct {
	peers        []*metav1.Peer
	leader       uint64 // a chunkserver
	term, commit uint64
	usage        []*metav1.VolumeUsage
}

var metaservers = map[string]string{"m1": "192.0.2.1:7400", "m2": "192.0.2.2:7400"}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func newWorld(t *testing.T) *world {
	w := &world{
		t: t, now: time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC), boxes: map[string]*box{}, perServer: 6,
		daemons: map[string]*model{}, dropped: map[[2]string]bool{}, broken: map[[2]string]time.Time{}, copysets: map[uint64]*group{},
	}
	w.etcd = testetcd.New(t, "10.0.0.250:2379").Client()
	w.elect("m1", "m2")
	for _, name := range []string{"c1", "c2", "c3", "g1", "g2"} {
		d := &model{run: 1, size: 1 << 40, list: []string{metaservers["m1"], metaservers["m2"]}}
		w.daemons[name] = d
		if name[0] == 'g' {
			w.registerGateway(name)
			continue
		}
		w.register(name, d.size)
	}
	for range 10 {
		w.second()
	}
	cat := termOf(w.ctx).Catalog
	_, err := cat.Volumes.Create(w.ctx, catalog.VolumeSpec{Name: "db", Geometry: placement.Geometry{Size: 1 << 30}})
	w.must(err)
	_, err = cat.Targets.Create(w.ctx, "iqn.2026-12.com.example:db", "")
	w.must(err)
	_, err = cat.Targets.MapLUN(w.ctx, "iqn.2026-12.com.example:db", 0, "db", catalog.MapOptions{})
	w.must(err)
	return w
}

func (w *world) registerGateway(name string) {
	r, err := registerGateway(w.from(name), &metav1.RegisterGatewayRequest{
		Name: name, Portals: []string{fmt.Sprintf("198.51.100.%c:3260", name[1])}, Level: uint32(level.Newest),
	}, w.daemons[name].unannounced)
	w.must(err)
	w.daemons[name].id = r.GetId()
}

// register registers a chunkserver.
func (w *world) register(name string, capacity uint64) {
	r, err := (&nodeServer{s: w.s}).RegisterChunkserver(w.from(name), &metav1.RegisterChunkserverRequest{
		Uuid: append(make([]byte, 15), name[1]), Address: fmt.Sprintf("192.0.2.1%c:7500", name[1]), Zone: name, Level: uint32(level.Newest), Capacity: capacity,
	})
	w.must(err)
	w.daemons[name].id = r.GetId()
}

// elect begins a term of the first metaserver.
func (w *world) elect(names ...string) {
	w.servers = nil
	for _, name := range names {
		w.servers = append(w.servers, election.Candidate{Name: name, Address: metaservers[name]})
	}
	ctx := w.t.Context()
	log := zap.NewNop()
	valid := func() bool { return true }
	key := fmt.Sprint("/", w.t.Name(), "/election/", w.now.Unix())
	put, err := w.etcd.Put(ctx, key, "")
	w.must(err)
	store, err := metastore.Open(ctx, metastore.Options{Etcd: etcdclient.Of(w.etcd), Prefix: "/" + w.t.Name(), ElectionKey: key, Revision: put.Header.Revision, Valid: valid})
	w.must(err)
	t := &Term{Valid: valid, Exports: NewExports(log), EtcdProblem: store.Problem, Audit: &store.Audit, Applied: store.Applied, NameApplied: store.NameApplied}
	t.SealKeys, err = sealkey.Open(ctx, sealkey.Options{Store: store, Log: log})
	w.must(err)
	t.History, err = metabackup.OpenHistory(ctx, store, time.Now)
	w.must(err)
	t.Topology, err = topology.Open(ctx, topology.Options{
		Store: store, Log: log, Level: store.Level(), Arrange: placement.CopysetTargets{Replicas: 3, PerServer: w.perServer}, DownAfter: 5 * time.Second,
		Limits: placement.Limits{Operations: 1, PerServer: 1}, Now: func() time.Time { return w.now }, Rand: rand.New(rand.NewPCG(1, 2)),
	})
	w.must(err)
	t.Catalog, err = catalog.Open(ctx, w.catalogOptions(catalog.Options{Store: store, Log: log, Space: t.Topology}))
	w.must(err)
	w.openBackups(t, store)
	now := func() time.Time { return w.now }
	candidates := func() []election.Candidate { return w.servers }
	sealer, err := seal.New(make([]byte, trust.SealKeySize))
	w.must(err)
	t.Credentials, err = auth.Open(ctx, auth.Options{Store: store, Log: log, Now: now, Sealer: sealer, Release: t.Topology.Release})
	w.must(err)
	t.Inventory, err = inventory.Open(ctx, inventory.Options{
		Store: store, Log: log, Credentials: t.Credentials, Candidates: candidates, Gateways: t.Topology.Gateways.States, Now: now,
		Serves: t.Catalog.Targets.Serves,
	})
	w.must(err)
	w.s = New(Options{Log: log, Address: w.servers[0].Address, Candidates: candidates, StartGrace: 5 * time.Second})
	w.s.Begin(t)
	w.ctx = context.WithValue(ctx, termKey{}, w.s.mu.term)
}

func (w *world) runs(name string) bool {
	return name == "m" || !w.daemons[name].stopped && !w.daemons[name].hung
}

// reaches tells whether a daemon can connect to another one.
func (w *world) reaches(from, to string) bool {
	return w.runs(from) && w.runs(to) && !w.dropped[[2]string{from, to}]
}

// heard tells whether the heartbeats of a daemon arrive. A standby would send it on to the active metaserver.
func (w *world) heard(name string) bool {
	return w.reaches(name, "m") && slices.ContainsFunc(w.servers, func(c election.Candidate) bool { return slices.Contains(w.daemons[name].list, c.Address) })
}

func (w *world) talk(a, b uint64) bool {
	x, y := fmt.Sprint("c", a), fmt.Sprint("c", b)
	return w.reaches(x, y) && w.reaches(y, x)
}

// second lets a second pass: copysets elect and commit, daemons send heartbeats, the metaserver asks the chunkservers that are late.
func (w *world) second() {
	w.now = w.now.Add(time.Second)
	for id, g := range w.copysets {
		w.advance(id, g)
	}
	t := termOf(w.ctx).Topology
	for _, name := range slices.Sorted(maps.Keys(w.daemons)) {
		d := w.daemons[name]
		links := w.links(name)
		switch {
		case !w.heard(name):
		case name[0] == 'g':
			_, err := (&nodeServer{s: w.s}).GatewayHeartbeat(w.from(name), &metav1.GatewayHeartbeatRequest{Id: d.id, Level: uint32(level.Newest), Links: links})
			w.must(err)
		default:
			w.beat(d, links)
		}
	}
	w.report()
	w.reportWorker()
	w.must(t.Tick(w.ctx))
	for id := range t.Chunkservers.Overdue() {
		if name := fmt.Sprint("c", uint64(id)); w.reaches("m", name) {
			t.Responded(id, w.daemons[name].list)
		}
	}
}

func (w *world) advance(id uint64, g *group) {
	leads := func(c uint64) bool {
		return len(slices.DeleteFunc(slices.Clone(g.peers), func(p *metav1.Peer) bool { return !w.talk(c, p.Chunkserver) })) > len(g.peers)/2
	}
	if g.leader == 0 || !leads(g.leader) {
		g.leader = 0
		g.term++
		for i := range uint64(3) {
			if c := (id+i)%3 + 1; g.leader == 0 && leads(c) {
				g.leader = c
			}
		}
	}
	if g.leader != 0 && !w.idle {
		g.commit += 100
	}
	for _, p := range g.peers {
		if g.leader != 0 && w.talk(g.leader, p.Chunkserver) && (p.Chunkserver == g.leader || !w.daemons[fmt.Sprint("c", p.Chunkserver)].slow) {
			p.Match = g.commit
		}
	}
}

// links returns the report of a daemon. A stream that was closed is noticed at once, and silence after 2 s.
func (w *world) links(from string) *metav1.Links {
	out := &metav1.Links{Metaservers: w.daemons[from].list}
	for _, to := range []string{"c1", "c2", "c3"} {
		pair := [2]string{from, to}
		d := w.daemons[to]
		if w.reaches(from, to) || !w.runs(from) {
			delete(w.broken, pair)
		} else if w.broken[pair].IsZero() {
			w.broken[pair] = w.now.Add(-time.Second)
		}
		switch since := w.broken[pair]; {
		case from == to:
		case !since.IsZero() && d.stopped:
			out.Broken = append(out.Broken, &metav1.BrokenLink{Chunkserver: d.id, ForMs: uint64(w.now.Sub(since).Milliseconds()), Cause: "connection refused"})
		case !since.IsZero() && w.now.Sub(since) > 2*time.Second:
			out.Broken = append(out.Broken, &metav1.BrokenLink{Chunkserver: d.id, ForMs: uint64(w.now.Sub(since).Milliseconds()), Cause: "no answer"})
		case from[0] == 'c':
			out.Reached = append(out.Reached, d.id)
		}
	}
	return out
}

// beat sends the heartbeat of a chunkserver, and obeys the orders.
func (w *world) beat(d *model, links *metav1.Links) {
	q := &metav1.ChunkserverHeartbeatRequest{Id: d.id, Level: uint32(level.Newest), Run: d.run, Links: links, Capacity: d.size}
	if len(w.boxes) > 0 {
		q.Used = d.size / 4
	}
	for id, g := range w.copysets {
		if g.term == 0 { // it is being made
			continue
		}
		own := g.peers[slices.IndexFunc(g.peers, func(p *metav1.Peer) bool { return p.Chunkserver == d.id })]
		q.Copysets = append(q.Copysets, &metav1.CopysetReport{
			Copyset: id, Peer: own.Id, Leader: g.leader == d.id, Term: g.term, Commit: own.Match, Applied: own.Match, ConfVersion: 1, ConfKept: true, Peers: g.peers,
			Usage: g.usage,
		})
	}
	r, err := (&nodeServer{s: w.s}).ChunkserverHeartbeat(w.from(fmt.Sprint("c", d.id)), q)
	w.must(err)
	for _, o := range r.GetOrders() {
		switch g := w.copysets[o.GetCopyset()]; {
		case g == nil:
			w.copysets[o.GetCopyset()] = &group{peers: o.GetCreate().GetPeers()}
		case o.GetTransfer() != nil:
			g.leader = g.peers[slices.IndexFunc(g.peers, func(p *metav1.Peer) bool { return p.Id == o.GetTransfer().GetPeer() })].Chunkserver
			g.term++
		}
	}
}

// change applies one line of a scenario.
func (w *world) change(line string) {
	verb, rest, _ := strings.Cut(line, " ")
	subjects, objects, _ := strings.Cut(rest, " to ")
	if w.changeMachines(verb, strings.Fields(subjects), objects) || w.changeBackups(verb, rest) || w.changeVolumes(verb, strings.Fields(subjects), objects) {
		return
	}
	switch verb {
	case "idle":
		w.idle = true
		return
	case "open":
		clear(w.dropped)
		return
	case "elect":
		w.elect(strings.Fields(rest)...)
		return
	}
	for name := range strings.FieldsSeq(subjects) {
		d := w.daemons[name]
		switch verb {
		case "drop":
			for to := range strings.FieldsSeq(objects) {
				w.dropped[[2]string{name, to}] = true
			}
		case "list":
			d.list = nil
			for m := range strings.FieldsSeq(objects) {
				d.list = append(d.list, metaservers[m])
			}
		case "drain", "undrain":
			w.must(termOf(w.ctx).Topology.Chunkservers.Drain(w.ctx, layout.ChunkserverID(d.id), verb == "undrain"))
		case "grow":
			d.size += d.size / 4
		case "stop":
			d.stopped = true
		case "start":
			d.stopped = false
			d.run++
			if name[0] == 'c' {
				w.register(name, d.size+d.size/4) // the whole file system, with the reserve
			}
		case "unannounce":
			d.unannounced = true
			w.registerGateway(name)
		case "hang", "wake":
			d.hung = verb == "hang"
		case "slow", "quick":
			d.slow = verb == "slow"
		default:
			w.t.Fatalf("unknown change %q", line)
		}
	}
}

// leaders returns the number of leaders of c1 to c3.
func (w *world) leaders() (out [3]int) {
	for _, g := range w.copysets {
		if g.leader != 0 {
			out[layout.ChunkserverID(g.leader)-1]++
		}
	}
	return out
}

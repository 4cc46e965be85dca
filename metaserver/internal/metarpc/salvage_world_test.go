package metarpc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/salvage"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// site is a metaserver on its own clock, with a model of chunkservers that obey orders and check the rules of a salvage.
// It starts with the volume db, which is placed in all copysets.
type site struct {
	t        *testing.T
	etcd     *clientv3.Client
	now      time.Time
	replicas int
	// restoredBelow is as in topology.Options. terms counts the terms.
	restoredBelow uint64
	terms         int
	s             *Server
	ctx           context.Context // of a call in the current term
	salvager      *salvage.Salvager

	// mu guards the rest during a round.
	mu    sync.Mutex
	disks map[uint64]*siteDisk
	// crash, if set, makes each request to a closed copyset fail once, after it has taken effect. crashed reports that.
	crash   map[string]bool
	crashed bool
	// paused makes requests to closed copysets fail without effect.
	paused bool
}

// siteDisk is a chunkserver.
type siteDisk struct {
	id   uint64
	down bool
	// deaf keeps it from storing the lost chunkservers.
	deaf       bool
	lost, told []uint64
	replicas   map[uint64]*siteReplica
	location   *metav1.DiskLocation
}

type siteReplica struct {
	peer, term, index, version uint64
	members                    []*metav1.Peer
	salvage                    uint64
	closed                     bool
	failure                    string
	// access has the generations of the volumes. repaired is the salvage that was repaired, and empty whether as one
	// without data.
	access   map[layout.VolumeID]layout.AccessGeneration
	repaired uint64
	empty    bool
}

func (w *site) must(err error) {
	if w.t.Helper(); err != nil {
		w.t.Fatal(err)
	}
}

func newSite(t *testing.T, disks, replicas int) *site {
	w := &site{t: t, now: time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC), replicas: replicas, disks: map[uint64]*siteDisk{}}
	w.etcd = testetcd.New(t, "10.0.0.250:2379").Client()
	w.elect(false)
	for place := range disks {
		w.add(place + 1)
	}
	w.pass(7)
	w.create("db")
	return w
}

func (w *site) prefix() string    { return "/" + strings.ReplaceAll(w.t.Name(), "/", "-") }
func (w *site) term() *activeTerm { return termOf(w.ctx) }

// geometry has more chunks than a site has copysets.
var geometry = placement.Geometry{Size: 1 << 30}

func (w *site) create(name string) *catalog.VolumeRecord {
	v, err := w.term().Catalog.Volumes.Create(w.ctx, catalog.VolumeSpec{Name: name, Geometry: geometry})
	w.must(err)
	return v
}

// add starts a chunkserver with a new disk in a place, each of which is a zone.
func (w *site) add(place int) uint64 {
	id, err := w.register(0, byte(len(w.disks)+1), place)
	w.must(err)
	w.disks[id] = &siteDisk{id: id, replicas: map[uint64]*siteReplica{}}
	return id
}

func (w *site) register(id uint64, uuid byte, place int) (uint64, error) {
	r, err := (&nodeServer{s: w.s}).RegisterChunkserver(w.ctx, &metav1.RegisterChunkserverRequest{
		Id: id, Uuid: append(make([]byte, 15), uuid), Address: fmt.Sprintf("192.0.2.%d:7500", place), Level: uint32(level.Newest), Capacity: 1 << 40,
	})
	return r.GetId(), err
}

// elect begins a term, which first recovers from a restore if restored is set.
func (w *site) elect(restored bool) {
	w.terms++
	ctx, log, valid, now := w.t.Context(), zap.NewNop(), func() bool { return true }, func() time.Time { return w.now }
	key := fmt.Sprint(w.prefix(), "/election/", w.terms)
	put, err := w.etcd.Put(ctx, key, "")
	w.must(err)
	store, err := metastore.Open(ctx, metastore.Options{Etcd: etcdclient.Of(w.etcd), Prefix: w.prefix(), ElectionKey: key, Revision: put.Header.Revision, Valid: valid})
	w.must(err)
	t := &Term{Valid: valid, Exports: NewExports(log), EtcdProblem: store.Problem, Audit: &store.Audit, Level: store.Level(), Applied: store.Applied}
	t.History, err = metabackup.OpenHistory(ctx, store, time.Now)
	w.must(err)
	if restored {
		w.restoredBelow = uint64(w.terms) << layout.EraShift
	}
	t.Topology, err = topology.Open(ctx, topology.Options{
		Store: store, Log: log, Level: store.Level(), Arrange: placement.CopysetTargets{Replicas: w.replicas, PerServer: 3}, DownAfter: 5 * time.Second,
		Limits: placement.Limits{Operations: 8, PerServer: 8}, Now: now, Rand: rand.New(rand.NewPCG(1, 2)), RestoredBelow: w.restoredBelow,
	})
	w.must(err)
	t.Catalog, err = catalog.Open(ctx, catalog.Options{Store: store, Log: log, Space: t.Topology, Salvaging: t.Topology.Salvages.Has, TrashKeep: time.Hour})
	w.must(err)
	if restored {
		w.must(t.Topology.RecoverAfterRestore(ctx, w.restoredBelow))
		w.must(t.Catalog.RecoverAfterRestore(ctx, w.restoredBelow))
	}
	t.Credentials, err = auth.Open(ctx, auth.Options{Store: store, Log: log, Changed: func(*auth.State) {}})
	w.must(err)
	none := func() []election.Candidate { return nil }
	t.Inventory, err = inventory.Open(ctx, inventory.Options{Store: store, Log: log, Credentials: t.Credentials, Candidates: none, Gateways: t.Topology.Gateways.States})
	w.must(err)
	w.s = New(Options{Log: log, Candidates: none, StartGrace: 5 * time.Second})
	w.s.Begin(t)
	w.ctx = context.WithValue(ctx, termKey{}, w.s.mu.term)
	w.salvager = salvage.New(salvage.Options{
		Salvages: t.Topology.Salvages, Volumes: t.Catalog.Volumes, Copysets: w, RestoredBelow: w.restoredBelow, Log: log, Now: now,
	})
}

// backup returns a function that restores the current metadata.
func (w *site) backup() (restore func()) {
	saved, err := w.etcd.Get(w.ctx, w.prefix()+"/", clientv3.WithPrefix())
	w.must(err)
	return func() {
		_, err := w.etcd.Delete(w.ctx, w.prefix()+"/", clientv3.WithPrefix())
		w.must(err)
		for part := range slices.Chunk(saved.Kvs, 100) {
			var ops []clientv3.Op
			for _, kv := range part {
				ops = append(ops, clientv3.OpPut(string(kv.Key), string(kv.Value)))
			}
			_, err := w.etcd.Txn(w.ctx).Then(ops...).Commit()
			w.must(err)
		}
		w.elect(true)
	}
}

// stop stops chunkservers, and lets them count as down.
func (w *site) stop(ids ...uint64) {
	for _, id := range ids {
		w.disks[id].down = true
	}
	w.pass(7)
}

// pass lets time pass, with a heartbeat, a tick and a round each second.
func (w *site) pass(seconds int) {
	for range seconds {
		w.now = w.now.Add(time.Second)
		for _, id := range slices.Sorted(maps.Keys(w.disks)) {
			if d := w.disks[id]; !d.down {
				w.beat(d)
			}
		}
		w.must(w.term().Topology.Tick(w.ctx))
		if err := w.salvager.Round(w.ctx); err != nil && !errors.Is(err, errNoResponse) {
			w.t.Fatal(err)
		}
	}
}

// until lets time pass until a condition holds.
func (w *site) until(event string, happened func() bool) {
	w.t.Helper()
	for i := 0; !happened(); i++ {
		if w.pass(1); i > 300 {
			w.t.Fatalf("never: %s\n%s", event, strings.Join(w.s.Status(w.ctx).GetProblems(), "\n"))
		}
	}
}

// leads reports whether a replica is the first working voter of a membership whose majority is working.
func (w *site) leads(copyset uint64, r *siteReplica) bool {
	var voters int
	var working []*siteReplica
	for _, m := range r.members {
		if m.GetRole() != metav1.PeerRole_PEER_ROLE_VOTER {
			continue
		}
		voters++
		d := w.disks[m.GetChunkserver()]
		if o := d.replicas[copyset]; !d.down && o != nil && o.peer == m.GetId() && o.failure == "" && o.salvage == r.salvage {
			working = append(working, o)
		}
	}
	return len(working) > voters/2 && working[0] == r
}

func (w *site) beat(d *siteDisk) {
	q := &metav1.ChunkserverHeartbeatRequest{Id: d.id, Level: uint32(level.Newest), Capacity: 1 << 40, Location: d.location}
	for _, id := range d.lost {
		if slices.Contains(d.told, id) {
			q.LostKnown, q.LostSum = q.GetLostKnown()+1, q.GetLostSum()+id
		} else {
			q.Lost = append(q.Lost, id)
		}
	}
	for id, r := range d.replicas {
		m := &metav1.CopysetReport{
			Copyset: id, Peer: r.peer, Term: r.term, LastTerm: r.term, LastIndex: r.index, ConfVersion: r.version, ConfKept: true,
			Salvage: r.salvage, Closed: r.closed, Error: r.failure, Leader: w.leads(id, r), LeaderlessMs: 60_000,
		}
		if m.GetLeader() {
			m.Peers, m.LeaderlessMs = r.members, 0
		}
		q.Copysets = append(q.Copysets, m)
	}
	a, err := (&nodeServer{s: w.s}).ChunkserverHeartbeat(w.ctx, q)
	if err != nil && slices.Contains(w.term().Topology.Salvages.Lost(), layout.ChunkserverID(d.id)) {
		d.down = true
		return
	}
	w.must(err)
	for _, o := range a.GetOrders() {
		w.obey(d, o)
	}
	if d.told = a.GetLost(); !d.deaf {
		d.lost = slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.lost, d.told))))
	}
}

func (w *site) obey(d *siteDisk, o *metav1.Order) {
	id := o.GetCopyset()
	r := d.replicas[id]
	switch {
	case o.GetCreate() != nil && r == nil:
		r = &siteReplica{peer: o.GetCreate().GetPeer(), access: map[layout.VolumeID]layout.AccessGeneration{}}
		if d.replicas[id] = r; !o.GetCreate().GetJoin() {
			r.term, r.index, r.version, r.members = 1, 100, 1, o.GetCreate().GetPeers()
		}
	case o.GetRemove() != nil && r != nil && r.peer == o.GetRemove().GetPeer():
		if _, leader := w.leader(id); (leader == nil || leader.closed) && r.index > 0 && !w.term().Topology.Salvages.Retired(layout.CopysetID(id)) {
			w.t.Errorf("copyset %d: the replica on chunkserver %d is removed before another one serves", id, d.id)
		}
		delete(d.replicas, id)
	case o.GetChange() != nil && r.version == o.GetChange().GetReplaces():
		w.change(id, r, o.GetChange().GetChanges())
	case o.GetTransfer() != nil: // the first member leads
		at := slices.IndexFunc(r.members, func(p *metav1.Peer) bool { return p.GetId() == o.GetTransfer().GetPeer() })
		r.members, r.term = slices.Concat(r.members[at:], r.members[:at]), r.term+1
		w.change(id, r, nil)
	case o.GetSalvage() != nil:
		w.salvage(d, id, o.GetSalvage())
	}
}

func (w *site) change(id uint64, r *siteReplica, changes []*metav1.MemberChange) {
	members := slices.Clone(r.members)
	for _, c := range changes {
		members = slices.DeleteFunc(members, func(p *metav1.Peer) bool { return p.GetId() == c.GetPeer() })
		p := &metav1.Peer{Id: c.GetPeer(), Chunkserver: c.GetChunkserver(), Role: metav1.PeerRole_PEER_ROLE_VOTER, Match: 100}
		if c.GetKind() == metav1.MemberChange_KIND_ADD_LEARNER {
			p.Role = metav1.PeerRole_PEER_ROLE_LEARNER
		}
		if c.GetKind() != metav1.MemberChange_KIND_REMOVE {
			members = append(members, p)
		}
	}
	r.members = members
	r.version++
	for _, m := range members {
		if d := w.disks[m.GetChunkserver()]; !d.down && d.replicas[id] != nil && d.replicas[id].peer == m.GetId() {
			next := *r
			next.peer = m.GetId()
			*d.replicas[id] = next
		}
	}
}

func (w *site) salvage(d *siteDisk, id uint64, o *metav1.SalvageCopyset) {
	r := d.replicas[id]
	if r == nil && o.GetEmpty() {
		r = &siteReplica{peer: o.GetPeer(), access: map[layout.VolumeID]layout.AccessGeneration{}}
		d.replicas[id] = r
	}
	if r == nil || r.peer != o.GetPeer() || r.failure != "" || r.salvage >= o.GetNumber() {
		return
	}
	for _, other := range w.disks {
		old := other.replicas[id]
		if old != nil && (old.term >= o.GetTerm() || old.version >= o.GetConfVersion()) {
			w.t.Errorf("copyset %d: order %v does not exceed the replica on chunkserver %d", id, o, other.id)
		}
		if old != nil && old.index > 0 && old.failure == "" && !other.down && !slices.Equal(other.lost, d.told) {
			w.t.Errorf("copyset %d is salvaged before chunkserver %d refuses the lost ones", id, other.id)
		}
	}
	r.salvage, r.closed, r.term, r.version, r.index = o.GetNumber(), true, o.GetTerm(), o.GetConfVersion(), r.index+1
	r.members = []*metav1.Peer{{Id: r.peer, Chunkserver: d.id, Role: metav1.PeerRole_PEER_ROLE_VOTER}}
}

// leader returns the leader with the highest term, and its chunkserver.
func (w *site) leader(copyset uint64) (on uint64, leader *siteReplica) {
	for _, d := range w.disks {
		if r := d.replicas[copyset]; r != nil && !d.down && w.leads(copyset, r) && (leader == nil || r.term > leader.term) {
			on, leader = d.id, r
		}
	}
	return on, leader
}

var errNoResponse = errors.New("no response")

// request runs f on the leader of a copyset.
func (w *site) request(name string, c layout.CopysetID, f func(*siteReplica)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, r := w.leader(uint64(c))
	if r == nil || w.paused || w.crashed {
		return errNoResponse
	}
	if f(r); w.crash == nil || w.crash[name] {
		return nil
	}
	w.crash[name], w.crashed = true, true
	return errNoResponse
}

func (w *site) RaiseAccess(_ context.Context, c layout.CopysetID, v layout.VolumeID, g layout.AccessGeneration) (layout.AccessGeneration, error) {
	return g, w.request("raise", c, func(r *siteReplica) { r.access[v] = max(r.access[v], g) })
}

func (w *site) DeleteVolume(_ context.Context, c layout.CopysetID, v layout.VolumeID) error {
	return w.request("delete", c, func(r *siteReplica) {
		if r.access[v] = layout.DeletedAccess; r.repaired != r.salvage {
			w.t.Errorf("copyset %d: volume %d is deleted before the repair", c, v)
		}
	})
}

func (w *site) Stored(_ context.Context, c topology.ClosedCopyset) (out []layout.VolumeID, err error) {
	err = w.request("stored", c.ID, func(r *siteReplica) {
		out = slices.DeleteFunc(slices.Collect(maps.Keys(r.access)), func(v layout.VolumeID) bool { return r.access[v] == layout.DeletedAccess })
	})
	return out, err
}

func (w *site) Repair(_ context.Context, c topology.ClosedCopyset, _ []layout.VolumeID) error {
	return w.request("repair", c.ID, func(r *siteReplica) { r.repaired, r.empty = c.Number, placement.LostData(c.Number) })
}

func (w *site) Open(_ context.Context, c topology.ClosedCopyset) error {
	volumes := w.term().Catalog.Volumes.Select(func(v *catalog.VolumeRecord) bool {
		return v.Uses(func(id layout.CopysetID) bool { return id == c.ID })
	})
	return w.request("open", c.ID, func(r *siteReplica) {
		if r.closed = false; r.salvage != c.Number || r.repaired != c.Number {
			w.t.Errorf("copyset %d is opened with number %d: it has salvage %d, and was repaired for %d", c.ID, c.Number, r.salvage, r.repaired)
		}
		for _, v := range volumes {
			if r.access[v.ID] != v.Access || !v.Deleting && !v.Withheld() {
				w.t.Errorf("copyset %d is opened with generation %d of volume %+v", c.ID, r.access[v.ID], v)
			}
		}
	})
}

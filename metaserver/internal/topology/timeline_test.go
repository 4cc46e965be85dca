package topology_test

import (
	"context"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// timeline drives a topology by hand: its clock, its heartbeats, its ticks.
type timeline struct {
	*topology.Topology
	options  topology.Options
	t        *testing.T
	etcd     *clientv3.Client
	now      time.Time
	replicas map[layout.ChunkserverID]map[layout.CopysetID]layout.PeerID
	errors   map[layout.ChunkserverID]string
	silent   map[layout.ChunkserverID]bool
	disks    map[layout.ChunkserverID]placement.Disk
	advice   map[layout.ChunkserverID]topology.HeartbeatReply // the last answers
}

func newTimeline(t *testing.T) *timeline {
	t.Helper()
	l := &timeline{
		t: t, now: time.Now(), replicas: map[layout.ChunkserverID]map[layout.CopysetID]layout.PeerID{},
		errors: map[layout.ChunkserverID]string{}, silent: map[layout.ChunkserverID]bool{},
		disks: map[layout.ChunkserverID]placement.Disk{}, advice: map[layout.ChunkserverID]topology.HeartbeatReply{},
	}
	l.etcd = testetcd.New(t, "10.0.0.250:2379").Client()
	l.options = topology.Options{
		Store: storetest.NewTerm(t, l.etcd), Log: zap.NewNop(), Arrange: placement.CopysetTargets{Replicas: 3, PerServer: 2},
		Limits: placement.Limits{Operations: 10, PerServer: 10}, DownAfter: 5 * time.Second, Now: func() time.Time { return l.now },
	}
	l.Topology = must(topology.Open(context.Background(), l.options))(t)
	for i := range byte(3) {
		id := must(l.Chunkservers.Register(t.Context(), topology.Registration{
			UUID: [16]byte{i + 1}, Address: "127.0.0.1:1", Zone: string('a' + rune(i)), Capacity: 1 << 40,
		}))(t)
		l.replicas[id] = map[layout.CopysetID]layout.PeerID{}
	}
	for range 4 {
		l.step(time.Second)
	}
	if n := len(l.Copysets.Members()); n != 2 {
		t.Fatalf("%d copysets, want 2", n)
	}
	return l
}

// step lets time pass, one heartbeat of each chunkserver come, and one tick.
func (l *timeline) step(d time.Duration) {
	l.t.Helper()
	l.now = l.now.Add(d)
	for id := layout.ChunkserverID(1); id <= 3; id++ {
		if l.silent[id] {
			continue
		}
		a, err := l.Chunkservers.Heartbeat(l.t.Context(), l.beat(id))
		if err != nil {
			l.t.Fatal(err)
		}
		for _, o := range a.Orders {
			if o.Action == placement.ActionCreate {
				l.replicas[id][o.Copyset] = o.Peer
			}
		}
		l.advice[id] = a
	}
	if err := l.Tick(l.t.Context()); err != nil {
		l.t.Fatal(err)
	}
}

// beat reports what a chunkserver has; chunkserver 1 leads everything.
func (l *timeline) beat(id layout.ChunkserverID) *topology.Heartbeat {
	b := &topology.Heartbeat{ID: id, Capacity: 1 << 40, Disk: l.disks[id]}
	for c, p := range l.replicas[id] {
		r := topology.CopysetReport{Copyset: c, ReplicaReport: placement.ReplicaReport{Peer: p, Term: 1, Commit: 9, Applied: 9, Error: l.errors[id]}}
		if id == 1 {
			r.Leader = true
			for _, rec := range l.Copysets.Members() {
				for _, m := range rec.Peers {
					if rec.ID == c {
						r.Members = append(r.Members, placement.Member{ID: m.ID, Chunkserver: m.Chunkserver, Match: 9})
					}
				}
			}
		}
		b.Copysets = append(b.Copysets, r)
	}
	return b
}

// operations counts the replacements under way.
func (l *timeline) operations() int {
	n := 0
	for _, r := range l.Copysets.Members() {
		if r.Op != nil {
			n++
		}
	}
	return n
}

// TestLostReplica: a replica that is not reported any more is replaced, but not before a minute, nor while its chunkserver
// does not beat, nor one that is back in time.
func TestLostReplica(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		lost := l.replicas[3][1]
		delete(l.replicas[3], 1)
		for range 29 {
			l.step(2 * time.Second)
		}
		l.replicas[3][1] = lost
		l.step(2 * time.Second)
		delete(l.replicas[3], 1)
		for range 29 {
			l.step(2 * time.Second)
		}
		if l.operations() != 0 {
			t.Fatal("replaced although it was missing for less than a minute each time")
		}
		l.silent[3] = true
		for range 60 {
			l.step(2 * time.Second)
		}
		if l.operations() != 0 {
			t.Fatal("replaced while its chunkserver was silent")
		}
		l.silent[3] = false
		for range 30 {
			l.step(2 * time.Second)
		}
		if l.operations() != 0 {
			t.Fatal("the time of silence was counted")
		}
		l.step(2 * time.Second)
		l.step(2 * time.Second)
		if l.operations() != 1 {
			t.Errorf("%d operations, want 1", l.operations())
		}
	})
}

// TestFailingReplica: an error that passes is borne, one that lasts is not.
func TestFailingReplica(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		for range 3 {
			l.errors[2] = "no space"
			for range 29 {
				l.step(2 * time.Second)
			}
			l.errors[2] = ""
			l.step(2 * time.Second)
		}
		if l.operations() != 0 {
			t.Fatal("replaced for an error that passed")
		}
		l.errors[2] = "gone"
		for range 32 {
			l.step(2 * time.Second)
		}
		if l.operations() != 2 {
			t.Errorf("%d operations, want 2", l.operations())
		}
	})
}

// TestForgottenChunkserver: after etcd was set back, a chunkserver with an id of this cluster is taken back under it, its
// replicas are kept, and its id is not given to another one.
func TestForgottenChunkserver(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		ctx := t.Context()
		id := must(l.Chunkservers.Register(ctx, topology.Registration{ID: 9, Cluster: l.Cluster(), UUID: [16]byte{9}, Address: "a:1", Zone: "z"}))(t)
		next := must(l.Chunkservers.Register(ctx, topology.Registration{UUID: [16]byte{10}, Address: "a:2", Zone: "z"}))(t)
		if id != 9 || next != 10 {
			t.Errorf("ids %d and %d, want 9 and 10", id, next)
		}
		a, err := l.Chunkservers.Heartbeat(ctx, &topology.Heartbeat{ID: 9, Copysets: []topology.CopysetReport{
			{Copyset: 77, ReplicaReport: placement.ReplicaReport{Peer: 770}}, {Copyset: 1, ReplicaReport: placement.ReplicaReport{Peer: 771}},
		}})
		if err != nil || len(a.Orders) != 0 {
			t.Errorf("orders about replicas that are not on record: %v, %v", a.Orders, err)
		}
		for _, c := range l.View().Chunkservers {
			if c.ID == 9 && c.Strays != 2 {
				t.Errorf("%d strays, want 2", c.Strays)
			}
		}
	})
}

// TestGatewayLeaves: a gateway that stops is down at once, whatever heartbeat of it was still on its way, until it registers.
func TestGatewayLeaves(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		g := topology.GatewayRegistration{Name: "g", Portals: []string{"127.0.0.1:3260"}}
		id := must(l.Gateways.Register(t.Context(), g))(t).ID
		want := func(up bool) {
			t.Helper()
			must(l.Gateways.Heartbeat(id, time.Time{}, topology.GatewayHeartbeat{}))(t)
			if v := l.View().Gateways[0]; v.Up != up || v.MayServe != up || (len(l.Gateways.MayServe()) == 1) != up {
				t.Fatalf("up %v, may serve %v, %d may serve", v.Up, v.MayServe, len(l.Gateways.MayServe()))
			}
		}
		want(true)
		if err := l.Gateways.Leave(id); err != nil {
			t.Fatal(err)
		}
		want(false)
		l.step(time.Second)
		want(false)
		must(l.Gateways.Register(t.Context(), g))(t)
		want(true)
		// It was told late, of a gateway that has begun anew: its heartbeats go on.
		if err := l.Gateways.Leave(id); err != nil {
			t.Fatal(err)
		}
		want(false)
		l.step(6 * time.Second)
		want(true)
		if err := l.Gateways.Leave(id + 1); err == nil {
			t.Fatal("an unknown gateway left")
		}
	})
}

// TestGatewaysOfOneName: the name of a gateway that is up is refused to another one, also by a metaserver that has just begun. A gateway that
// was killed gets it back at once.
func TestGatewaysOfOneName(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		first := topology.GatewayRegistration{Name: "g", Portals: []string{"0.0.0.0:3260"}, From: "10.0.0.1"}
		elsewhere, otherPort := first, first
		elsewhere.From = "10.0.0.2"
		otherPort.Portals = []string{"0.0.0.0:3261"}
		id := must(l.Gateways.Register(t.Context(), first))(t).ID
		refused := func(in *topology.Topology) {
			t.Helper()
			for _, g := range []topology.GatewayRegistration{elsewhere, otherPort} {
				if _, err := in.Gateways.Register(t.Context(), g); !apierr.Is(err, apierr.Exists) {
					t.Errorf("%+v: %v", g, err)
				}
			}
		}
		refused(l.Topology)
		must(l.Gateways.Register(t.Context(), first))(t)
		next := must(topology.Open(t.Context(), l.options))(t)
		must(next.Gateways.Heartbeat(id, time.Time{}, topology.GatewayHeartbeat{From: first.From}))(t)
		refused(next)
		if err := next.Gateways.Leave(id); err != nil {
			t.Fatal(err)
		}
		if again := must(next.Gateways.Register(t.Context(), elsewhere))(t); again.ID != id {
			t.Errorf("the name has id %d, had %d", again.ID, id)
		}
	})
}

// TestYoungTerm: gateways are not held for down because the metaserver has just begun; those that stay silent are, and the
// others are told.
func TestYoungTerm(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		for _, name := range []string{"g", "h"} {
			must(l.Gateways.Register(t.Context(), topology.GatewayRegistration{Name: name, Portals: []string{"127.0.0.1:3260"}}))(t)
		}
		changed := 0
		l.options.Changed = func() { changed++ }
		next := must(topology.Open(t.Context(), l.options))(t)
		want := func(g, h bool) {
			t.Helper()
			if v := next.View().Gateways; v[0].MayServe != g || v[1].MayServe != h {
				t.Fatalf("may serve: %v and %v", v[0].MayServe, v[1].MayServe)
			}
		}
		want(true, true)
		must(next.Gateways.Heartbeat(1, time.Time{}, topology.GatewayHeartbeat{}))(t)
		l.now = l.now.Add(5 * time.Second)
		if err := next.Tick(t.Context()); err != nil {
			t.Fatal(err)
		}
		want(true, true)
		must(next.Gateways.Heartbeat(1, time.Time{}, topology.GatewayHeartbeat{}))(t)
		l.now = l.now.Add(time.Second)
		changed = 0
		if err := next.Tick(t.Context()); err != nil {
			t.Fatal(err)
		}
		want(true, false)
		if changed == 0 {
			t.Fatal("nobody was told")
		}
		changed = 0
		if err := next.Tick(t.Context()); err != nil {
			t.Fatal(err)
		}
		if changed != 0 {
			t.Fatal("told again")
		}
	})
}

// TestAddressOfOneMachine: a chunkserver on another machine than the metaserver does not register with an address that leads to itself
// only. One that has served at such an address goes on.
func TestAddressOfOneMachine(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		for i, c := range []struct {
			address   string
			elsewhere bool
			refused   bool
		}{
			{"127.0.0.1:7500", true, true},
			{"[::1]:7500", true, true},
			{"localhost:7500", true, true},
			{"127.0.0.1:7500", false, false},
			{"10.0.0.1:7500", true, false},
			{"disk-1:7500", true, false},
		} {
			_, err := l.Chunkservers.Register(t.Context(), topology.Registration{UUID: [16]byte{9, byte(i)}, Address: c.address, Zone: "z", Remote: c.elsewhere})
			if apierr.Is(err, apierr.Invalid) != c.refused || err != nil && !strings.HasPrefix(err.Error(), "advertise: ") {
				t.Errorf("%+v: %v", c, err)
			}
		}
		must(l.Chunkservers.Register(t.Context(), topology.Registration{ID: 1, UUID: [16]byte{1}, Address: "127.0.0.1:1", Zone: "a", Remote: true}))(t)
	})
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// TestSilentDiskIsNotFull: only a recent report of a waiting write purges volumes from the trash, and only if the disk is up.
func TestSilentDiskIsNotFull(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		l.step(10 * time.Second)
		b := l.beat(3)
		b.Used = b.Capacity
		must(l.Chunkservers.Heartbeat(t.Context(), b))(t)
		if d, listed := l.NearlyFull()[3]; !listed || d.Needed != 0 {
			t.Fatalf("a full disk without a write: %v", l.NearlyFull())
		}
		await := func() {
			leader := l.beat(1)
			leader.AwaitingPurge = []layout.ChunkserverID{3, 99}
			must(l.Chunkservers.Heartbeat(t.Context(), leader))(t)
		}
		await()
		if full := l.NearlyFull(); len(full) != 1 || full[3].Needed != b.Capacity/100 {
			t.Fatalf("after the report of a write: %v", full)
		}
		l.step(3 * time.Second)
		if full := l.NearlyFull(); full[3].Needed != 0 {
			t.Errorf("after the last report: %v", full)
		}

		l.silent[3] = true
		l.step(10 * time.Second)
		await()
		if full := l.NearlyFull(); len(full) != 0 {
			t.Errorf("after down-after: %v", full)
		}
	})
}

// TestFailedDiskIsNotFull: a failed disk is no reason to purge the trash, or to give up a move.
func TestFailedDiskIsNotFull(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		l.step(10 * time.Second)
		b := l.beat(3)
		b.Used = b.Capacity
		b.DiskError = "input/output error"
		b.AwaitingPurge = []layout.ChunkserverID{3}
		must(l.Chunkservers.Heartbeat(t.Context(), b))(t)
		if full, disk := l.NearlyFull(), l.FullDisk(l.CopysetIDs()); len(full) != 0 || disk != 0 {
			t.Errorf("nearly full are %v and %d", full, disk)
		}
	})
}

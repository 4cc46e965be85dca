package stopcheck

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var now = time.Unix(1_000_000, 0)

// condition is what the metaserver knows of a daemon or replica.
type condition int

const (
	works condition = iota
	down
	// stale may be either.
	stale
)

// model is a small cluster. Machine N has chunkserver N, and may have a gateway, a metaserver and an etcd member.
type model struct {
	machines                                  []string
	away                                      map[string]string
	chunkservers, gateways, metaservers, etcd map[int]condition
	learner                                   int
	copysets                                  []modelCopyset
	// hosts has the age of each host's session at each gateway.
	hosts []map[int]time.Duration
}

type modelCopyset struct {
	// voters has the condition of each replica on a working chunkserver: down has failed, and stale is behind.
	voters  map[int]condition
	learner int
	leader  int
}

func name(n int) string { return fmt.Sprint("m", n) }

func randomModel(r *rand.Rand, faults int) *model {
	n := 1 + r.IntN(5)
	pick := func() condition {
		if r.IntN(100) < faults {
			return condition(1 + r.IntN(2))
		}
		return works
	}
	some := func(k int) map[int]condition {
		out := map[int]condition{}
		for _, i := range r.Perm(n)[:min(k, n)] {
			out[i+1] = pick()
		}
		return out
	}
	outside := func(set map[int]condition) int {
		if i := 1 + r.IntN(n); r.IntN(100) < faults && !has(set, i) {
			return i
		}
		return 0
	}
	m := &model{away: map[string]string{}, chunkservers: some(n), gateways: some(1 + r.IntN(4)), metaservers: some(1 + r.IntN(3)), etcd: some(1 + r.IntN(4))}
	m.learner = outside(m.etcd)
	for i := 1; i <= n; i++ {
		if r.IntN(3) == 0 || i == n && len(m.machines) == 0 {
			m.machines = append(m.machines, name(i))
		}
		if r.IntN(200) < faults {
			m.away[name(i)] = "in maintenance"
		}
	}
	for range r.IntN(3) {
		c := modelCopyset{voters: some([]int{1, 2, 3, 3, 3, 5, 5}[r.IntN(7)])}
		for i := 1; i <= n; i++ {
			if has(c.voters, i) && c.voters[i] == works && m.chunkservers[i] != down && (c.leader == 0 || r.IntN(2) == 0) {
				c.leader = i
			}
		}
		c.learner = outside(c.voters)
		m.copysets = append(m.copysets, c)
	}
	for range r.IntN(3) {
		h := map[int]time.Duration{}
		for i := 1; i <= n; i++ {
			if has(m.gateways, i) && r.IntN(4) > 0 {
				h[i] = []time.Duration{time.Hour, time.Second, time.Second}[pick()]
			}
		}
		m.hosts = append(m.hosts, h)
	}
	return m
}

func has[T any](set map[int]T, i int) bool {
	_, ok := set[i]
	return ok
}

func daemon(role string, i int, c condition) Daemon {
	d := Daemon{Name: fmt.Sprint(role, " ", i), Machine: name(i), Down: c == down, Last: now}
	if c == stale {
		d.Last = now.Add(-4 * time.Second)
	}
	return d
}

// cluster returns the metaserver's view of the model.
func (m *model) cluster() *Cluster {
	c := &Cluster{Now: now, Away: m.away, Chunkservers: map[layout.ChunkserverID]Daemon{}}
	for i := 1; i <= len(m.chunkservers); i++ {
		c.Chunkservers[layout.ChunkserverID(i)] = daemon("chunkserver", i, m.chunkservers[i])
		if has(m.metaservers, i) {
			c.Metaservers = append(c.Metaservers, daemon("metaserver", i, m.metaservers[i]))
		}
		if has(m.etcd, i) || i == m.learner {
			c.Etcd = append(c.Etcd, EtcdMember{daemon("etcd", i, m.etcd[i]), i == m.learner})
		}
		if !has(m.gateways, i) {
			continue
		}
		g := Gateway{Daemon: daemon("gateway", i, m.gateways[i]), Current: m.gateways[i] != down}
		g.State = &metav1.Gateway{Name: name(i), Up: !g.Down, LastHeartbeatUnixMs: g.Last.UnixMilli()}
		for h, sessions := range m.hosts {
			if has(sessions, i) {
				g.Sessions = append(g.Sessions, &metav1.Session{Gateway: name(i), Initiator: fmt.Sprint("h", h), Target: "t", SinceUnixMs: now.Add(-sessions[i]).UnixMilli()})
			}
		}
		c.Gateways = append(c.Gateways, g)
	}
	for id, s := range m.copysets {
		c.Copysets = append(c.Copysets, m.copyset(layout.CopysetID(id+1), s))
	}
	return c
}

func (m *model) copyset(id layout.CopysetID, s modelCopyset) *placement.CopysetState {
	out := &placement.CopysetState{Record: &placement.Copyset{ID: id, Founded: true}, Reports: map[layout.ChunkserverID]*placement.ReplicaReport{}}
	var members []placement.Member
	for i := 1; i <= len(m.chunkservers); i++ {
		p := placement.Peer{ID: layout.PeerID(i), Chunkserver: layout.ChunkserverID(i)}
		if i == s.learner {
			p.Role = placement.Learner
			out.Record.Op = &placement.Operation{NewPeer: p.ID, NewChunkserver: p.Chunkserver}
		} else if !has(s.voters, i) {
			continue
		}
		out.Record.Peers = append(out.Record.Peers, p)
		members = append(members, placement.Member{ID: p.ID, Chunkserver: p.Chunkserver, Role: p.Role, Match: map[bool]uint64{false: 1000}[s.voters[i] == stale]})
		if m.chunkservers[i] != down {
			out.Reports[p.Chunkserver] = &placement.ReplicaReport{Peer: p.ID, Error: map[bool]string{true: "failed"}[s.voters[i] == down]}
		}
	}
	out.LeaderOn = layout.ChunkserverID(s.leader)
	if s.leader != 0 {
		out.Leader = out.Reports[out.LeaderOn]
		out.Leader.Members = members
		out.Leader.Commit = 1000
	}
	return out
}

// survives reports whether the stop is harmless in every world that fits what is known. A world decides for each stale
// daemon and each machine that is away whether it runs. Daemons of different kinds are independent, so one bit for each
// machine covers all cases.
func (m *model) survives(paths bool) bool {
	stops := func(i int) bool { return slices.Contains(m.machines, name(i)) }
	for world := range 1 << len(m.chunkservers) {
		runs := func(set map[int]condition, i int) bool {
			lucky := world&(1<<(i-1)) != 0
			return has(set, i) && !stops(i) && set[i] != down && (lucky || set[i] == works && m.away[name(i)] == "")
		}
		// holds reports whether a group has no member that stops, or keeps as many as it needs.
		holds := func(group []int, need int, ok func(int) bool) bool {
			return !slices.ContainsFunc(group, stops) || len(slices.DeleteFunc(group, func(i int) bool { return !ok(i) })) >= need
		}
		ok := holds(keys(m.etcd), len(m.etcd)/2+1, func(i int) bool { return runs(m.etcd, i) }) &&
			holds(keys(m.metaservers), 1, func(i int) bool { return runs(m.metaservers, i) })
		for _, c := range m.copysets {
			ok = ok && holds(keys(c.voters), len(c.voters)/2+1, func(i int) bool { return runs(m.chunkservers, i) && c.voters[i] == works })
		}
		for _, h := range m.hosts {
			ok = ok && (!paths || holds(keys(h), 1, func(i int) bool { return runs(m.gateways, i) && h[i] == time.Hour }))
		}
		if !ok {
			return false
		}
	}
	return true
}

func keys[T any](set map[int]T) (out []int) {
	for i := range set {
		out = append(out, i)
	}
	return out
}

// uncertain reports whether something that the stop concerns is changing, or is known only from a stale report.
func (m *model) uncertain(paths bool) bool {
	stops := func(i int) bool { return slices.Contains(m.machines, name(i)) }
	for _, c := range m.copysets {
		if (stops(c.learner) || slices.ContainsFunc(keys(c.voters), stops)) && (c.learner != 0 || c.leader == 0 || m.chunkservers[c.leader] == stale) {
			return true
		}
	}
	return paths && slices.ContainsFunc(keys(m.gateways), func(i int) bool { return stops(i) && m.gateways[i] == stale })
}

// TestModel compares Check with a search through all possible worlds.
func TestModel(t *testing.T) {
	seeds := uint64(200_000)
	allowed := 0
	if testing.Short() {
		seeds = 3000
	}
	for seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 0))
		m := randomModel(r, []int{0, 5, 20}[seed%3])
		paths := seed%4 > 0
		reasons := Check(m.cluster(), m.machines, Options{IgnorePaths: !paths})
		if want := m.survives(paths) && !m.uncertain(paths); want != (len(reasons) == 0) {
			t.Fatalf("seed %d: want ok = %v for %+v, got %q", seed, want, m, reasons)
		}
		if len(reasons) == 0 {
			allowed++
		}
		if seed%3 == 0 && slices.ContainsFunc(reasons, func(r Reason) bool { return !r.Inherent && r.ID != LastPath }) {
			t.Fatalf("seed %d: a healthy cluster has the reasons %q", seed, reasons)
		}
	}
	if allowed < int(seeds)/20 {
		t.Errorf("only %d of %d stops are allowed", allowed, seeds)
	}
}

// TestReasons changes one thing in a healthy cluster of three machines, of which m1 stops.
func TestReasons(t *testing.T) {
	for _, tc := range []struct {
		change func(*Cluster, *Options)
		want   string
	}{
		{func(*Cluster, *Options) {}, ""},
		{func(_ *Cluster, o *Options) { o.Since = now }, "unknown unknown unknown unknown unknown unknown unknown unknown: Copyset 1 might stop serving I/O, because chunkserver 2 on m2 has not reported just now."},
		{func(c *Cluster, _ *Options) { c.Away["m2"] = "in maintenance" }, "copyset-quorum etcd-quorum last-path: Copyset 1 would stop serving I/O, because m2 is in maintenance."},
		{func(c *Cluster, _ *Options) { c.Copysets[0].Leader.ConfVersion++ }, "copyset-change: Copyset 1 might stop serving I/O, because replicas are being moved."},
		{func(c *Cluster, _ *Options) { c.Copysets[0].Reports[2].Peer = 9 }, "copyset-quorum: Copyset 1 would stop serving I/O, because the replica on chunkserver 2 is missing or has failed."},
		{func(c *Cluster, _ *Options) { delete(c.Chunkservers, 3) }, "copyset-quorum: Copyset 1 would stop serving I/O, because chunkserver 3 is not in the metadata."},
		{
			func(c *Cluster, _ *Options) {
				c.Links.Behind = map[layout.CopysetID][]placement.Lag{1: {{Chunkserver: 3}}}
			},
			"copyset-quorum: Copyset 1 would stop serving I/O, because the replica on chunkserver 3 is catching up.",
		},
		{
			func(c *Cluster, _ *Options) {
				c.Links.Pairs = []placement.BrokenPair{{From: placement.Daemon{Chunkserver: 2}, To: 3}}
			},
			"copyset-quorum: Copyset 1 would stop serving I/O, because chunkserver 2 cannot reach chunkserver 3.",
		},
		{func(c *Cluster, _ *Options) {
			c.Links.Pairs = []placement.BrokenPair{{From: placement.Daemon{Chunkserver: 2}, To: 1}}
		}, ""},
		{func(c *Cluster, _ *Options) { c.EtcdUnknown = true }, "unknown: Etcd might lose its quorum, because the state of its members is not known yet."},
		{func(c *Cluster, _ *Options) { c.EtcdChanging = true }, "etcd-change: The members of etcd are changing."},
		{func(c *Cluster, _ *Options) { c.Gateways[1].State.CutOff = true }, "last-path: Host h0 would lose the last path to a target, because no other gateway that stays in service has a session."},
		{func(c *Cluster, _ *Options) { c.Gateways[1].Sessions[0].Target = "other" }, "last-path: Host h0 would lose the last path to a target, because no other gateway that stays in service has a session."},
		{func(c *Cluster, _ *Options) { c.Gateways[1].State.ClockSkewMs = -3_595_000 }, "last-path: Host h0 would lose the last path to a target, because the other path is less than 10s old."},
		{func(c *Cluster, _ *Options) { c.Gateways[1].Current = false }, "unknown: Host h0 might lose the last path to a target, because another gateway has not reported its sessions just now."},
		{func(c *Cluster, _ *Options) { c.Gateways[0].Current = false }, "unknown: Hosts might lose their last path, because gateway 1 on m1 has not reported just now."},
	} {
		all := map[int]condition{1: works, 2: works, 3: works}
		m := &model{
			away: map[string]string{}, chunkservers: all, gateways: all, metaservers: all, etcd: all,
			copysets: []modelCopyset{{voters: all, leader: 1}}, hosts: []map[int]time.Duration{{1: time.Hour, 2: time.Hour}},
		}
		c := m.cluster()
		o := Options{}
		got := ""
		tc.change(c, &o)
		if reasons := Check(c, []string{"m1"}, o); len(reasons) > 0 {
			var ids []string
			for _, r := range reasons {
				ids = append(ids, r.ID)
			}
			got = strings.Join(ids, " ") + ": " + reasons[0].Text
		}
		if got != tc.want {
			t.Errorf("got  %s\nwant %s", got, tc.want)
		}
	}
}

// TestBrokenMachineOfTwo: with two replicas there is no leader until the broken machine restarts, as on the way back from an
// upgrade. Waiting for one would never end.
func TestBrokenMachineOfTwo(t *testing.T) {
	m := &model{chunkservers: map[int]condition{1: works, 2: down}, copysets: []modelCopyset{{voters: map[int]condition{1: works, 2: works}}}}
	if got := Check(m.cluster(), []string{"m2"}, Options{}); len(got) != 1 || !got[0].Inherent {
		t.Errorf("the reasons are %v", got)
	}
	if got := Check(m.cluster(), []string{"m1"}, Options{}); !slices.ContainsFunc(got, func(r Reason) bool { return !r.Inherent }) {
		t.Errorf("the reasons for the working machine are %v", got)
	}
}

package topology_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const (
	siteStep         = 100 * time.Millisecond
	siteRecoverAfter = 40 * time.Second
)

// site runs a topology against a model of chunkservers that obey its orders. Each leader with a quorum acknowledges one write in
// each step, and the test fails if it lacks an earlier one. The model has no log: a change reaches all connected members together.
type site struct {
	*topology.Topology
	t       *testing.T
	etcd    *clientv3.Client
	options topology.Options
	now     time.Time
	disks   []*modelDisk
	zones   map[string]*modelZone
	// parted cuts the links between the zones. heard has the time at which each link last worked.
	parted bool
	heard  map[modelLink]time.Time
	// acknowledged is the last write of each copyset, and written its time.
	acknowledged map[layout.CopysetID]uint64
	written      map[layout.CopysetID]time.Time
	// idle means that no host uses the pool. older makes the chunkservers report like the previous release.
	idle, older bool
	// waited is the wait that leaders report although they commit.
	waited time.Duration
	// lossy allows a leader that lacks writes.
	lossy bool
	// takeovers counts the takeovers that replicas have applied, and created the replicas that were created.
	takeovers, created int
}

// modelDisk is a chunkserver of a site.
type modelDisk struct {
	id       layout.ChunkserverID
	zone     *modelZone
	replicas map[layout.CopysetID]*modelReplica
	// off means that it does not run. unheard cuts it off from the metaserver, and cut from the other chunkservers.
	off, unheard, cut bool
	// behind keeps its learners from catching up, and deaf makes it ignore orders.
	behind, deaf            bool
	leaving                 bool
	diskError, replicaError string
	disk                    placement.Disk
	digest                  byte
	run                     uint64
	revision                int64
	lost                    []layout.ChunkserverID
	next                    time.Time
	reply                   topology.HeartbeatReply
}

func newModelDisk(id layout.ChunkserverID, zone *modelZone) *modelDisk {
	return &modelDisk{id: id, zone: zone, run: 1, replicas: map[layout.CopysetID]*modelReplica{}}
}

// modelReplica is a replica. Its report holds its state.
type modelReplica struct {
	placement.ReplicaReport
	led time.Time
	// behind keeps it from catching up as a learner.
	behind bool
}

func (d *modelDisk) works() bool {
	return !d.off && d.diskError == "" && d.replicaError == "" && d.disk.Stalled == 0
}

func (r *modelReplica) voters() []placement.Member {
	return slices.DeleteFunc(slices.Clone(r.Members), func(m placement.Member) bool { return m.Role != placement.Voter })
}

func (r *modelReplica) votes() bool {
	m, ok := r.Member(r.Peer)
	return ok && m.Role == placement.Voter
}

// inSite runs f with a pool of two replicas, which has a chunkserver in each of the zones.
func inSite(t *testing.T, zones string, f func(*testing.T, *site)) {
	t.Helper()
	t.Parallel()
	simnet.Test(t, func(t *testing.T) { f(t, newSite(t, zones, 2)) })
}

func newSite(t *testing.T, zones string, copysetsPerDisk int) *site {
	t.Helper()
	s := &site{t: t, now: time.Now(), acknowledged: map[layout.CopysetID]uint64{}, written: map[layout.CopysetID]time.Time{}}
	s.zones, s.heard = map[string]*modelZone{}, map[modelLink]time.Time{}
	s.etcd = testetcd.New(t, "10.0.0.250:2379").Client()
	s.options = topology.Options{
		Store: storetest.NewTerm(t, s.etcd), Log: zap.NewNop(), Level: level.Oldest, DownAfter: 5 * time.Second,
		Arrange: placement.CopysetTargets{Replicas: 2, PerServer: copysetsPerDisk}, Now: func() time.Time { return s.now },
		Limits: placement.Limits{Operations: 10, PerServer: 10, RecoverAfter: siteRecoverAfter},
	}
	s.failover()
	for _, zone := range zones {
		s.add(string(zone))
	}
	s.awaitWhole(2)

	s.options.Arrange.PerServer = 0 // so that no copysets are added
	s.failover()
	s.run(7 * time.Second)
	s.created = 0
	return s
}

// failover begins a new term.
func (s *site) failover() {
	s.options.Revision++
	s.Topology = must(topology.Open(s.t.Context(), s.options))(s.t)
}

// backUp returns a function that restores the current metadata.
func (s *site) backUp() (restore func()) {
	ctx := s.t.Context()
	prefixes := []string{storetest.Prefix + "/copyset/", storetest.Prefix + "/pool/"}
	saved := map[string]string{}
	for _, prefix := range prefixes {
		for _, kv := range must(s.etcd.Get(ctx, prefix, clientv3.WithPrefix()))(s.t).Kvs {
			saved[string(kv.Key)] = string(kv.Value)
		}
	}
	return func() {
		for _, prefix := range prefixes {
			must(s.etcd.Delete(ctx, prefix, clientv3.WithPrefix()))(s.t)
		}
		for key, value := range saved {
			must(s.etcd.Put(ctx, key, value))(s.t)
		}
		s.options.RestoredBelow += 1 << 20
		s.failover()
		s.check(s.RecoverAfterRestore(ctx, s.options.RestoredBelow))
	}
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) registration(n int, zone string) topology.Registration {
	return topology.Registration{UUID: [16]byte{byte(n)}, Address: fmt.Sprintf("10.0.0.%d:1", n), Zone: zone, Capacity: 1 << 40, Level: level.Oldest}
}

// add adds a chunkserver.
func (s *site) add(zone string) *modelDisk {
	id := must(s.Chunkservers.Register(s.t.Context(), s.registration(len(s.disks)+1, zone)))(s.t)
	if s.zones[zone] == nil {
		s.zones[zone] = &modelZone{gateway: uint64(len(s.zones) + 1)}
	}
	d := newModelDisk(id, s.zones[zone])
	s.disks = append(s.disks, d)
	return d
}

func (s *site) setReplicas(n int) {
	s.t.Helper()
	s.check(s.Pools.Change(s.t.Context(), topology.PoolChange{Name: topology.DefaultPool, Replicas: &n, Force: true}))
}

// stop stops a chunkserver as planned, and returns for how long it was asked to continue.
func (s *site) stop(d *modelDisk) time.Duration {
	began := s.now
	d.leaving = true
	for s.beat(d, false); d.reply.TakeoversPending && s.now.Sub(began) < 3*time.Second; {
		s.step()
	}
	s.beat(d, true)
	d.leaving = false
	d.off = true
	d.run++
	return s.now.Sub(began)
}

func (s *site) run(d time.Duration) {
	s.t.Helper()
	for range d / siteStep {
		s.step()
	}
}

// await runs the site until a condition holds.
func (s *site) await(what string, limit time.Duration, holds func() bool) {
	s.t.Helper()
	for end := s.now.Add(limit); !holds(); s.step() {
		if s.now.After(end) {
			s.t.Fatalf("after %v, no %s:\n%s", limit, what, s.describe())
		}
	}
}

func (s *site) describe() (text string) {
	for _, c := range s.View().Copysets {
		text += fmt.Sprintf("%+v %+v %+v step %q, leader on %d\n", *c.Record, c.Record.Pair, c.Record.Op, c.Step, c.LeaderOn)
	}
	return text
}

// all reports whether there are copysets, and each meets a condition.
func (s *site) all(meets func(*placement.Copyset) bool) bool {
	records := s.Copysets.Members()
	return len(records) > 0 && !slices.ContainsFunc(records, func(r *placement.Copyset) bool { return !meets(r) })
}

// awaitWhole waits until each copyset has n voters and nothing else, and commits.
func (s *site) awaitWhole(n int) {
	s.t.Helper()
	s.await(fmt.Sprint(n, " replicas"), 2*time.Minute, func() bool {
		return s.commits() && s.all(func(r *placement.Copyset) bool {
			learns := slices.ContainsFunc(r.Peers, func(p placement.Peer) bool { return p.Role == placement.Learner })
			listed := n == 2 && len(r.Current()) == 2 && r.Pair.OneCopyUnixMs == 0 || n != 2 && r.Pair == nil
			return len(r.Peers) == n && !learns && listed && r.Op == nil
		})
	})
}

// alone reports whether the chunkserver has taken over all copysets.
func (s *site) alone(d *modelDisk) bool {
	return s.all(func(r *placement.Copyset) bool {
		_, returning := r.Returning()
		current := r.Current()
		return returning && !r.TakeoverOrdered() && len(current) == 1 && current[0].Chunkserver == d.id
	})
}

func (s *site) awaitAlone(d *modelDisk, limit time.Duration) {
	s.t.Helper()
	s.await(fmt.Sprint("takeover by ", d.id), limit, func() bool { return s.alone(d) && s.commits() })
}

// commits reports whether all copysets have acknowledged a write in the last step.
func (s *site) commits() bool {
	return s.all(func(r *placement.Copyset) bool { return s.written[r.ID].Equal(s.now) })
}

// wantQuiet checks that no takeover was ever stored.
func (s *site) wantQuiet() {
	s.t.Helper()
	if !s.all(func(r *placement.Copyset) bool { return r.Pair.Number == 0 }) {
		s.t.Fatalf("a takeover was stored:\n%s", s.describe())
	}
}

func (s *site) step() {
	s.t.Helper()
	s.now = s.now.Add(siteStep)
	s.stepLinks()
	for _, r := range s.Copysets.Members() {
		s.replicate(r.ID)
	}
	for _, d := range s.disks {
		switch {
		case d.off:
		case d.unheard && !d.cut:
			s.Responded(d.id, nil) // the others' reports have the same effect
		case !d.unheard && !s.now.Before(d.next):
			s.beat(d, false)
		}
	}
	s.check(s.Tick(s.t.Context()))
}

// replicate finds the leaders of a copyset, and lets each write once.
func (s *site) replicate(id layout.CopysetID) {
	s.t.Helper()
	holders := slices.DeleteFunc(slices.Clone(s.disks), func(d *modelDisk) bool { return d.replicas[id] == nil })
	rank := func(d *modelDisk) []uint64 {
		r := d.replicas[id]
		if r.Leader {
			return []uint64{r.Commit, r.ConfVersion, 1}
		}
		return []uint64{r.Commit, r.ConfVersion}
	}
	slices.SortStableFunc(holders, func(a, b *modelDisk) int { return slices.Compare(rank(b), rank(a)) })

	claimed := map[*modelDisk]bool{}
	for _, d := range holders {
		r := d.replicas[id]
		if claimed[d] {
			continue
		}
		members := slices.DeleteFunc(slices.Clone(holders), func(o *modelDisk) bool {
			other := o.replicas[id]
			m, member := r.Member(other.Peer)
			follows := s.connected(o, d) && other.ConfVersion <= r.ConfVersion && other.Commit <= r.Commit
			alone := other.votes() && len(other.voters()) == 1
			behind := (o.behind || other.behind) && m.Role == placement.Learner
			return !member || claimed[o] || !o.works() || o != d && (!follows || alone) || behind
		})
		voters := 0
		for _, o := range members {
			if m, _ := r.Member(o.replicas[id].Peer); m.Role == placement.Voter {
				voters++
			}
		}
		r.Leader = d.works() && r.votes() && voters > len(r.voters())/2
		if r.Leader {
			s.write(id, r, members)
			for _, o := range members {
				claimed[o] = true
			}
		}
	}
}

// write acknowledges a write, and gives the members the leader's state.
func (s *site) write(id layout.CopysetID, leader *modelReplica, members []*modelDisk) {
	s.t.Helper()
	if leader.Commit < s.acknowledged[id] && !s.lossy {
		s.t.Fatalf("peer %d leads with write %d of %d:\n%s", leader.Peer, leader.Commit, s.acknowledged[id], s.describe())
	}
	leader.Commit++
	leader.Applied = leader.Commit
	leader.LastIndex = leader.Commit
	leader.Members = slices.Clone(leader.Members)
	for i, m := range leader.Members {
		leader.Members[i].Match = 0
		if slices.ContainsFunc(members, func(d *modelDisk) bool { return d.id == m.Chunkserver }) {
			leader.Members[i].Match = leader.Commit
		}
	}
	s.acknowledged[id] = leader.Commit
	s.written[id] = s.now

	for _, d := range members {
		r := d.replicas[id]
		peer := r.Peer
		r.ReplicaReport = leader.ReplicaReport
		r.Peer = peer
		r.Leader = r == leader
		r.led = s.now
	}
}

// beat sends a heartbeat, and obeys the reply.
func (s *site) beat(d *modelDisk, stopping bool) {
	s.t.Helper()
	b := &topology.Heartbeat{
		ID: d.id, Level: level.Oldest, Capacity: 1 << 40, Revision: d.revision, Disk: d.disk, DiskError: d.diskError,
		Leaving: d.leaving, Stopping: stopping, DirReport: topology.DirReport{Run: d.run}, Lost: topology.LostReport{Known: len(d.lost)},
	}
	for _, id := range d.lost {
		b.Lost.Sum += uint64(id)
	}
	for _, id := range slices.Sorted(maps.Keys(d.replicas)) {
		r := d.replicas[id]
		report := topology.CopysetReport{Copyset: id, ReplicaReport: r.ReplicaReport, Usage: map[layout.VolumeID]uint64{1: 1 << 30}}
		report.Error = d.replicaError
		report.Settled = true
		report.ConfKept = true
		report.Leaderless = s.now.Sub(r.led)
		report.Idle = s.idle && !s.older
		if r.Leader {
			report.Waited = s.waited
		}
		if d.digest != 0 {
			report.Digest = placement.Digest{Peer: r.Peer, Index: 1, Sum: [16]byte{d.digest}}
		}
		b.Copysets = append(b.Copysets, report)
	}

	d.reply = must(s.Chunkservers.Heartbeat(s.t.Context(), b))(s.t)
	daemon := placement.Daemon{Chunkserver: d.id}
	s.ReportLinks(daemon, placement.LinkReport{Run: d.run, Broken: s.brokenLinks(daemon)})
	d.next = s.now.Add(d.reply.Interval)
	d.revision = s.options.Revision
	d.lost = d.reply.Lost
	if d.deaf || stopping {
		return
	}
	for _, o := range d.reply.Orders {
		s.obey(d, o)
	}
	for _, o := range d.reply.Salvages {
		r := d.replicas[o.Copyset]
		r.Members = []placement.Member{{ID: o.Peer, Chunkserver: d.id}}
		r.ConfVersion = o.Term
		r.Salvage = o.Number
	}
}

func (s *site) obey(d *modelDisk, o placement.Order) {
	s.t.Helper()
	r := d.replicas[o.Copyset]
	switch o.Action {
	case placement.ActionCreate, placement.ActionJoin:
		r = &modelReplica{ReplicaReport: placement.ReplicaReport{Peer: o.Peer, Term: 1}, led: s.now}
		for _, p := range o.Peers {
			r.Members = append(r.Members, placement.Member{ID: p.ID, Chunkserver: p.Chunkserver, Role: p.Role})
		}
		if o.Action == placement.ActionCreate {
			r.ConfVersion = 1
		}
		d.replicas[o.Copyset] = r
		s.created++
	case placement.ActionRemove:
		delete(d.replicas, o.Copyset)
	case placement.ActionDistrust:
		d.replicaError = "distrusted"
	case placement.ActionTransfer:
		for _, to := range s.disks {
			if successor := to.replicas[o.Copyset]; r.Leader && successor != nil && successor.Peer == o.Peer && to.works() && s.connected(d, to) {
				successor.Leader = true
				r.Leader = false
			}
		}
	case placement.ActionTakeOver:
		if o.Number > r.Takeover {
			r.takeOver(o.Number)
			s.takeovers++
		}
	case placement.ActionConfirm:
		if r.Leader && r.ConfVersion == o.Replaces {
			r.Confirmed = o.Number
			r.Pair = true
		}
	case placement.ActionChange:
		if r.Leader && r.ConfVersion == o.Replaces {
			s.change(r, o.Changes)
		}
	}
}

func (r *modelReplica) takeOver(number uint64) {
	r.Members = slices.Clone(r.Members)
	for i, m := range r.Members {
		if m.ID != r.Peer {
			r.Members[i].Role = placement.Learner
		}
	}
	r.ConfVersion++
	r.Takeover = number
	r.Confirmed = 0
	r.Pair = true
}

// change changes a leader's membership.
func (s *site) change(r *modelReplica, changes []placement.MemberChange) {
	s.t.Helper()
	r.Members = slices.Clone(r.Members)
	for _, c := range changes {
		i := slices.IndexFunc(r.Members, func(m placement.Member) bool { return m.ID == c.Peer })
		switch c.Action {
		case placement.AddLearner:
			r.Members = append(r.Members, placement.Member{ID: c.Peer, Chunkserver: c.Chunkserver, Role: placement.Learner})
		case placement.Promote:
			r.Members[i].Role = placement.Voter
		case placement.RemoveMember:
			if r.Pair && r.Confirmed != 0 && r.Members[i].Role == placement.Voter {
				s.t.Fatalf("voter %d is removed without a takeover:\n%s", c.Peer, s.describe())
			}
			r.Members = slices.Delete(r.Members, i, i+1)
		}
	}
	r.ConfVersion++
	r.Confirmed = 0
	r.Pair = r.Pair && len(r.voters()) <= 2
}

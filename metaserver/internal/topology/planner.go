package topology

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// leaderMoveMax is the time after which an unfinished leader transfer is abandoned.
const leaderMoveMax = 10 * time.Second

// leaderRest is the minimum time between two transfers of one copyset's leader for rebalancing.
const leaderRest = 30 * time.Second

// planEvery is the interval between two plans for the whole cluster, unless hurry requests one sooner.
const planEvery = time.Second

// planShare bounds the time that hurried plans take in a large cluster, to one part in so many.
const planShare = 4

// planner starts the changes to copysets that package placement decides on.
type planner struct {
	t *Topology

	mu struct {
		*sync.RWMutex // the Writer's
		// hurry makes the next Tick plan for the whole cluster, but not before rest. planned is when that was last done.
		hurry         bool
		planned, rest time.Time
		move          leaderMove
		// balancing is placement.Cluster.Balancing. It is replaced, never modified.
		balancing map[string]bool
		// provisioned is the result of provisioner at provisionedAt.
		provisioner   func() map[layout.CopysetID]uint64
		provisioned   map[layout.CopysetID]uint64
		provisionedAt time.Time
		// looked is when the disks were last compared. away has the new leaders of the copysets whose leaders have to
		// move.
		looked time.Time
		away   map[layout.CopysetID]layout.PeerID
	}
}

func newPlanner(t *Topology) *planner {
	p := &planner{t: t}
	p.mu.RWMutex = &t.w.RWMutex
	p.mu.move.recent = map[layout.CopysetID]time.Time{}
	return p
}

// leaderMove is the leader transfer in progress.
type leaderMove struct {
	copyset layout.CopysetID
	to      layout.PeerID
	began   time.Time
	recent  map[layout.CopysetID]time.Time
}

// due reports whether it is time to plan for the whole cluster, and if so starts the next interval.
func (p *planner) due() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.t.o.Now()
	due := p.mu.hurry && !now.Before(p.mu.rest) || now.Sub(p.mu.planned) >= planEvery
	if due {
		p.mu.hurry = false
		p.mu.planned = now
	}
	return due
}

// hurry makes the next Tick plan for the whole cluster.
func (p *planner) hurry() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hurryLocked()
}

func (p *planner) hurryLocked() { p.mu.hurry = true }

// transfer returns the peer that should become a copyset's leader, or 0 if the leader may stay. The caller holds the
// lock.
func (p *planner) transfer(id layout.CopysetID) layout.PeerID {
	if to := p.mu.away[id]; to != 0 || p.mu.move.copyset != id {
		return to
	}
	return p.mu.move.to
}

// look checks for slow disks and broken links every planEvery, and chooses new leaders for the affected copysets.
func (p *planner) look() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.t.o.Now()
	if now.Sub(p.mu.looked) < planEvery {
		return
	}
	p.mu.looked = now
	c := p.t.state()
	if p.t.links.Check(c, now) {
		p.t.o.Changed()
	}
	catchUps := p.t.links.CatchUps(c, now)
	for id, set := range p.t.Copysets.mu.copysets {
		set.catchUps = catchUps[id]
	}
	wasSlow := map[layout.ChunkserverID]bool{}
	placement.CheckDisks(c, func(id layout.ChunkserverID) *placement.Slowness {
		s := &p.t.Chunkservers.get(id).slow
		wasSlow[id] = s.Slow()
		return s
	})
	for id, before := range wasSlow {
		s := p.t.Chunkservers.get(id)
		switch after := s.slow.Slow(); {
		case after && !before:
			p.t.o.Log.Warn("slow disk", zap.Uint64("chunkserver", uint64(id)), zap.String("why", s.slow.Why))
		case before && !after:
			p.t.o.Log.Info("disk no longer slow", zap.Uint64("chunkserver", uint64(id)))
		}
	}
	c.Servers = p.t.Chunkservers.states()
	p.mu.away = placement.EvacuateLeaders(c)
}

// run plans for the whole cluster. It takes one snapshot under the lock, and decides without the lock.
func (p *planner) run(ctx context.Context) error {
	began := p.t.o.Now()
	p.provision(began)
	p.mu.RLock()
	cl := p.t.state()
	settled := p.settled(began)
	heard := p.t.heard(began)
	p.mu.RUnlock()
	if settled && heard {
		if grown, err := p.t.Pools.grow(ctx, cl); grown || err != nil {
			return err
		}
	}
	// Disks that are added together should be filled together.
	cl.Limits.Balance = cl.Limits.Balance && settled
	plan := placement.PlanReplacements(cl)
	p.t.Copysets.use(plan.Awaited)
	p.leaders(cl)
	p.mu.Lock()
	p.mu.rest = began.Add(min(planShare*p.t.o.Now().Sub(began), planEvery))
	p.mu.Unlock()
	if settled {
		if err := p.keepBalancing(ctx, cl.Balancing, plan.Balancing); err != nil {
			return err
		}
	}
	if err := p.start(ctx, cl, plan.Decisions); err != nil || !settled {
		return err
	}
	return p.arrange(ctx, cl, plan.Moving)
}

// settled reports whether no chunkserver has been added for CopysetSettle. The caller holds the lock.
func (p *planner) settled(now time.Time) bool {
	return now.Sub(p.t.Chunkservers.mu.registered) >= p.t.o.CopysetSettle
}

// arrange creates new copysets, except in pools where replicas are moving.
func (p *planner) arrange(ctx context.Context, cl *placement.Cluster, moving map[string]bool) error {
	for _, pool := range slices.Sorted(maps.Keys(cl.Pools)) {
		if moving[pool] {
			continue
		}
		sets := placement.PlanCopysets(cl, pool, p.t.o.Arrange, p.t.o.Rand)
		for part := range slices.Chunk(sets, recordsMax) {
			if err := p.found(ctx, pool, part); err != nil {
				return err
			}
		}
		if len(sets) > 0 {
			p.t.o.Log.Info("copysets created", zap.String("pool", pool), zap.Int("copysets", len(sets)))
			p.t.o.Changed()
		}
	}
	return nil
}

// found stores the records of new copysets. Orders then create their peers.
func (p *planner) found(ctx context.Context, pool string, sets [][]layout.ChunkserverID) error {
	return p.t.w.Update(ctx, func(x *metastore.Tx) error {
		p.t.Pools.pin(x, pool)
		ids := p.t.ids.In(x)
		for _, set := range sets {
			rec := &placement.Copyset{ID: ids.Copyset, Pool: pool}
			ids.Copyset++
			for _, on := range set {
				rec.Peers = append(rec.Peers, placement.Peer{ID: ids.Peer, Chunkserver: on})
				ids.Peer++
			}
			p.t.Copysets.put(x, rec)
		}
		return nil
	})
}

// start starts and aborts operations.
func (p *planner) start(ctx context.Context, cl *placement.Cluster, decisions []placement.Decision) error {
	if len(decisions) == 0 {
		return nil
	}
	records := make(map[layout.CopysetID]*placement.Copyset, len(cl.Copysets))
	for _, s := range cl.Copysets {
		records[s.Record.ID] = s.Record
	}
	for part := range slices.Chunk(decisions, recordsMax) {
		err := p.t.w.Update(ctx, func(x *metastore.Tx) error {
			for _, d := range part {
				p.decide(x, d, records[d.Copyset])
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// decide adds one decision to x, unless the copyset no longer has the record for which it was made.
func (p *planner) decide(x *metastore.Tx, d placement.Decision, rec *placement.Copyset) {
	p.mu.RLock()
	c := p.t.Copysets.get(d.Copyset)
	current := c != nil && c.rec == rec
	p.mu.RUnlock()
	if !current {
		return
	}
	if !d.Abort || d.OldPeer != 0 {
		p.t.o.Log.Info("replacing a peer", zap.Uint64("copyset", uint64(d.Copyset)), zap.String("kind", d.Kind),
			zap.Uint64("old", uint64(d.OldPeer)), zap.Uint64("to", uint64(d.NewChunkserver)))
	}
	p.t.Copysets.begin(x, rec, d)
}

// canMoveLeaderTo reports whether a peer votes and does not lead yet. A transfer must not wait for one that has become a
// learner: it would begin at the promotion, while other copysets still catch up.
func (c *copyset) canMoveLeaderTo(to layout.PeerID) bool {
	p, member := c.rec.Peer(to)
	leads := c.leader != 0 && c.reports[c.leader] != nil && c.reports[c.leader].Peer == to
	return member && p.Role == placement.Voter && !leads
}

// leaders rebalances the leaders, one transfer at a time.
func (p *planner) leaders(cl *placement.Cluster) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.t.o.Now()
	m := &p.mu.move
	if p.t.o.LeaderMoves <= 0 || now.Sub(m.began) < p.t.o.LeaderMoves {
		return
	}
	if m.copyset != 0 {
		c := p.t.Copysets.get(m.copyset)
		if c != nil && c.canMoveLeaderTo(m.to) && now.Sub(m.began) < leaderMoveMax {
			return
		}
		m.copyset, m.to = 0, 0
	}
	maps.DeleteFunc(m.recent, func(_ layout.CopysetID, at time.Time) bool { return now.Sub(at) > leaderRest })
	move, ok := placement.BalanceLeaders(cl, func(id layout.CopysetID) bool { _, r := m.recent[id]; return r })
	if ok {
		m.copyset = move.Copyset
		m.to = move.To
		m.began = now
		m.recent[move.Copyset] = now
	}
}

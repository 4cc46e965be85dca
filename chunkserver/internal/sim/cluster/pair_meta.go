package cluster

import (
	"slices"
	"strconv"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// readyLag is the number of entries that a learner may lack when it is promoted.
	readyLag = 8
	// waitScale shortens the waits of package takeover to the length of the simulator's faults.
	waitScale = 6
	// freshFor is as in the metaserver's package topology.
	freshFor = 750 * time.Millisecond
	// inUseFor is how long the copyset is in use after a report about a client's request.
	inUseFor = 500 * time.Millisecond
)

// Metadata is what an etcd has about the copyset. Its pointers refer to immutable values.
type Metadata struct {
	// Record is nil while the ordinary rules change the voters.
	Record  *takeover.Record
	Members *copyset.Members
	// Want is the pool's number of replicas.
	Want int
	// Retiring is the member that is to be replaced or removed, and joining the peer that is to become a learner. Both may be 0.
	Retiring, joining layout.PeerID
}

// Active is an active metaserver with its etcd. Package takeover makes all its decisions about up to two voters.
type Active struct {
	Metadata
	// Revision is that of its election.
	Revision int64
	// Until these times, by chunkserver: Suspected ones count as failed without a reason, the heartbeats of Unheard ones are lost,
	// and so are the responses to Unanswered ones.
	Suspected, Unheard, Unanswered [NodesMax + 1]time.Duration
	// Until these, chunkservers are in maintenance, or count as the only current replica of another copyset.
	Maintained, Needed [NodesMax + 1]time.Duration

	pair  *Pair
	since time.Duration
	// heard has the heartbeat that has arrived last, which need not be the newest. fine is when a peer last reported no error.
	heard [NodesMax + 1]*heartbeat
	fine  map[layout.PeerID]time.Duration
	// usedUntil is when the copyset becomes idle.
	usedUntil time.Duration
	waits     takeover.Waits
}

// Order is an order of a metaserver. Change is set instead of Step for a change by the ordinary rules.
type Order struct {
	takeover.Step
	Change *copyset.MemberChange
	// Version is that of the stored membership, and Revision that of the metaserver's election.
	Version  uint64
	Revision int64
	// Number and Token are those of the stored record.
	Number, Token uint64
}

// receive handles a heartbeat, and returns the response.
func (a *Active) receive(from layout.ChunkserverID, h heartbeat) Order {
	h.at = a.pair.Now
	a.heard[from] = &h
	if h.report.Peer != 0 && h.report.Err == nil {
		a.fine[h.report.Peer] = h.at
	}
	if m := h.report.Members; m != nil && m.Version > a.Members.Version && (a.Record == nil || a.Record.Believes(a.convert(&h))) {
		a.Members = m
	}

	var o Order
	if a.Members.Version > 0 {
		a.noteWait(&h.report)
		o = a.pair.hooks.Decide(a, a.State())
	}
	if o.Action == takeover.TakeOver && o.Peer != h.report.Peer || o.Action != takeover.TakeOver && !h.report.Leading {
		o = Order{}
	}
	o.Version, o.Revision = a.Members.Version, a.Revision
	if a.Record != nil {
		o.Number, o.Token = a.Record.Number, a.Record.Token
	}
	return o
}

// up returns the last heartbeat of a chunkserver, or nil if it is too old.
func (a *Active) up(cs layout.ChunkserverID) *heartbeat {
	if h := a.heard[cs]; h != nil && a.pair.Now-h.at < a.pair.Plan.DownAfter {
		return h
	}
	return nil
}

// failedFor returns for how long a replica has been silent, missing or in error.
func (a *Active) failedFor(p layout.PeerID) time.Duration {
	return a.pair.Now - max(a.since, a.fine[p])
}

func (a *Active) convert(h *heartbeat) *takeover.Report {
	r := &h.report
	return &takeover.Report{
		Leader: r.Leading, Version: r.Members.Version, SoleVoter: slices.Equal(r.Members.Conf.GetVoters(), []uint64{uint64(r.Peer)}),
		Takeover: r.Takeover, Confirmed: r.Confirmed, Settled: r.Settled, OtherHistory: r.OtherHistory,
	}
}

// leader returns the report of the leader with the highest term, or an empty one.
func (a *Active) leader() (lead multiraft.Report) {
	for _, n := range a.pair.Nodes {
		if h := a.up(n.ID); h != nil && h.report.Leading && h.report.Term > lead.Term {
			lead = h.report
		}
	}
	return lead
}

// reportsPair returns takeover.State.Active. Only reports can show it: a confirmation keeps the version of the membership, so
// restored metadata may have the same version from before.
func (a *Active) reportsPair() bool {
	return slices.ContainsFunc(a.pair.Nodes, func(n *Node) bool {
		h := a.up(n.ID)
		if h == nil || h.report.Members == nil {
			return false
		}
		m := h.report.Members
		return m.Version >= a.Members.Version && m.Pair.Active && len(m.Chunkservers) >= 2
	})
}

// State returns the copyset as the metaserver sees it.
func (a *Active) State() *takeover.State {
	s := &takeover.State{Version: a.Members.Version, Want: a.Want, Active: a.reportsPair()}
	s.InUse = a.pair.Now < a.usedUntil || a.Retiring != 0
	if a.Record != nil {
		s.Record = *a.Record
	}
	for _, peer := range a.Members.Others(0) {
		s.Replicas = append(s.Replicas, a.replica(peer))
	}
	a.chooseSide(s)

	successors := 0
	for i := range s.Replicas {
		if p := &s.Replicas[i]; p.Peer != a.Retiring && (p.Voter || s.MayVote(p)) {
			successors++
		}
	}
	if old := s.Replica(a.Retiring); old != nil {
		old.Replaced = successors >= a.Want
	}
	return s
}

// replica returns the evidence about a member. During the faults it is never stale, so that takeovers are also ordered for
// survivors that have died. Such a copyset waits for that survivor, so the final checks need the real rule.
func (a *Active) replica(peer layout.PeerID) takeover.Replica {
	plan, cs := a.pair.Plan, a.Members.Chunkservers[peer]
	p := takeover.Replica{Peer: peer, Voter: a.Members.Voter(peer), Dead: a.pair.Now < a.Suspected[cs]}
	p.Maintenance, p.Needed = a.pair.Now < a.Maintained[cs], a.pair.Now < a.Needed[cs]
	h := a.up(cs)
	if h == nil { // one that runs shows signs of life
		p.Dead = p.Dead || a.failedFor(peer) >= plan.DownAfter && a.pair.Now >= a.Unheard[cs]
		p.Lost = a.failedFor(peer) > plan.ReplaceAfter
		return p
	}

	p.Lost, p.Stopping, p.Fenced = h.diskFailed, h.leaving, h.revision == a.Revision
	p.Stale = a.pair.Quiet && waitScale*(a.pair.Now-h.at) > freshFor
	p.Delay = waitScale * a.pair.Nodes[cs-1].Slow
	p.Unusable = h.at - max(a.since, a.fine[peer])
	if h.report.Peer != peer {
		p.Displaced = h.report.Peer != 0
		return p
	}

	lead := a.leader()
	p.Wanted = !p.Voter && peer != a.Retiring
	near := lead.Match[peer] > 0 && lead.Match[peer]+readyLag >= lead.Commit && !slices.Contains(lead.Lagging, peer)
	follows := h.report.Term == lead.Term && !h.report.LeaderlessLonger
	p.KeepsUp = near && follows || plan.Hasty && h.report.Applied > 0
	if h.report.Err == nil && !h.diskFailed {
		p.Report = a.convert(h)
	}
	return p
}

// clock returns the time of package takeover.
func (a *Active) clock(t time.Duration) time.Time { return time.Unix(0, 0).Add(waitScale * t) }

// noteWait takes the use and the wait from a report.
func (a *Active) noteWait(r *multiraft.Report) {
	if r.Peer == 0 {
		return
	}
	now := a.pair.Now
	if !r.Idle {
		a.usedUntil = now + inUseFor
	}
	if now < a.usedUntil && a.Members.Voter(r.Peer) {
		a.waits.Add(waitScale*max(r.Waited, r.Leaderless), a.clock(now))
	}
}

// chooseSide adds what depends on both of two voters. Each chunkserver is a zone.
func (a *Active) chooseSide(s *takeover.State) {
	var voters []*takeover.Replica
	var sides []takeover.Side
	for i := range s.Replicas {
		p := &s.Replicas[i]
		if !p.Voter {
			continue
		}
		cs := a.Members.Chunkservers[p.Peer]
		heard := a.up(cs) != nil && a.pair.Now-a.up(cs).at <= heartbeatMax+heartbeatTimeout
		side := takeover.Side{Zone: strconv.Itoa(int(cs)), Heard: heard, Probed: true}
		if slices.Equal(s.Record.Current, []layout.PeerID{p.Peer}) {
			side.Alone = 1
		}
		voters, sides = append(voters, p), append(sides, side)
	}
	if len(voters) != 2 || a.Record == nil {
		return
	}

	verdict := takeover.ChooseSide(sides[0], sides[1])
	for i, p := range voters {
		p.Overdue = sides[i].Heard && a.waits.TooLong(a.clock(a.since), a.clock(a.pair.Now))
		p.Outvoted = sides[i].Zone != verdict.Winner
	}
}

// Decide stores the next record, and returns the next order.
func (a *Active) Decide(s *takeover.State) Order {
	switch {
	case s.Diverged():
		a.pair.hooks.Diverged(a)
		return Order{}
	case !takeover.Applies(a.Record != nil, s):
		a.Record = nil
		return Order{Change: a.change(s)}
	case a.Record == nil:
		a.Record = &takeover.Record{Token: a.pair.token()}
	}

	s.Record = *a.Record
	if next := takeover.Advance(s); !next.Equal(*a.Record) {
		a.pair.Say("metaserver %d stores %+v for version %d", a.Revision, next, s.Version)
		a.count(next, s)
		a.Record, s.Record = &next, next
	}
	if change := a.change(s); change != nil && !a.Record.Ordered {
		return Order{Change: change}
	}
	return Order{Step: takeover.Next(s)}
}

// count adds the change to the next record to the statistics.
func (a *Active) count(next takeover.Record, s *takeover.State) {
	st := &a.pair.Stats
	switch {
	case next.Ordered && !slices.ContainsFunc(s.Replicas, func(p takeover.Replica) bool { return p.Voter && s.Fails(&p) }):
		st.PlannedTakeovers++
		st.Takeovers++
	case next.Ordered:
		st.Takeovers++
		if !slices.ContainsFunc(s.Replicas, func(p takeover.Replica) bool { return p.Dead || p.Lost || p.Unusable > 0 }) {
			st.OverdueTakeovers++
		}
	case next.Growing != a.Record.Growing:
		st.ThirdVoters++
	case len(next.Current) == 2:
		st.Listings++
	}
}

// change returns the next change by the ordinary rules, or nil. With a record, these only add and remove learners.
func (a *Active) change(s *takeover.State) *copyset.MemberChange {
	a.chooseRetiring(s)
	staying, voters := 0, 0
	for _, p := range s.Replicas {
		broken := a.failedFor(p.Peer) > a.pair.Plan.ReplaceAfter
		switch growing := a.Record != nil && a.Record.Growing == s.Version; {
		case !p.Voter && (broken || growing && s.Fails(&p)):
			return &copyset.MemberChange{Peer: p.Peer, Kind: copyset.Remove}
		case s.MayVote(&p) && !s.Fails(&p) && a.Record == nil:
			return &copyset.MemberChange{Peer: p.Peer, Kind: copyset.Promote}
		case p.Peer != a.Retiring && p.Voter:
			voters++
			staying++
		case p.Peer != a.Retiring:
			staying++
		}
	}

	listed := a.Record == nil || !a.Members.Voter(a.Retiring) && (len(a.Record.Current) == voters || a.Record.Growing == s.Version)
	if a.Retiring != 0 && voters >= a.Want && listed {
		return &copyset.MemberChange{Peer: a.Retiring, Kind: copyset.Remove}
	}
	return a.addLearner(staying < a.Want)
}

// chooseRetiring retires a voter that has failed for long, or a member that the pool does not need.
func (a *Active) chooseRetiring(s *takeover.State) {
	if !a.Members.Has(a.Retiring) {
		a.Retiring = 0
	}
	for _, p := range s.Replicas {
		if a.Record == nil && p.Voter && a.failedFor(p.Peer) > a.pair.Plan.ReplaceAfter {
			a.Retiring = p.Peer
		}
	}
	if a.Retiring == 0 && len(s.Replicas) > a.Want {
		a.Retiring = s.Replicas[a.pair.Dice.IntN(len(s.Replicas))].Peer
	}
}

// addLearner returns the change that adds a new peer once that exists, if one is needed.
func (a *Active) addLearner(needed bool) *copyset.MemberChange {
	usable := func(cs layout.ChunkserverID) bool { return a.up(cs) != nil && !a.up(cs).diskFailed }
	at := a.pair.Set.At(a.joining)
	if !needed || a.Members.Has(a.joining) || !usable(at) {
		a.joining = 0
	}

	switch {
	case needed && a.joining == 0:
		a.joining = a.pair.join(usable)
	case needed && a.up(at).report.Peer == a.joining:
		return &copyset.MemberChange{Peer: a.joining, Chunkserver: at, Kind: copyset.AddLearner}
	}
	return nil
}

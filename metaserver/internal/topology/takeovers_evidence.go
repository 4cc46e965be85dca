package topology

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file collects the evidence for takeovers in pairs. Each duration is measured up to a heartbeat of the replica that would take
// over, so a metaserver that hears nobody concludes nothing.

const (
	// delayEcho is how long the delay of a disk counts after a lower one. The reports of two disks are not simultaneous.
	delayEcho = 1500 * time.Millisecond
	// freshFor is how long after its heartbeat a replica may be chosen to take over.
	freshFor = 750 * time.Millisecond
	// transferMax is how long a planned takeover waits for its survivor to become the leader. A bad link can prevent that.
	transferMax = 2 * time.Second
)

// conduct is what a chunkserver's heartbeats have shown over time.
type conduct struct {
	// heardSince is the start of its heartbeats without a gap of DownAfter.
	heardSince time.Time
	// stallSeen is the last heartbeat that reported a stall of the disk.
	stallSeen time.Time
	// delay is takeover.Host.Delay, as reported at delaySeen.
	delay     time.Duration
	delaySeen time.Time
	leaving   bool
}

// observe updates the conduct of s, before a heartbeat changes its other fields.
func (s *server) observe(b *Heartbeat, now time.Time, downAfter time.Duration) {
	if !s.up || now.Sub(s.beat) > downAfter {
		s.conduct.heardSince = now
	}
	if b.Disk.Stalled > 0 {
		s.conduct.stallSeen = now
	}
	d := max(b.Disk.Stalled, b.Disk.SyncP99)
	if b.Disk.Oldest >= takeover.WaitMax/2 { // background work of a second or two is normal, and explains no long wait
		d = max(d, b.Disk.Oldest)
	}
	if d >= s.conduct.delay || now.Sub(s.conduct.delaySeen) > delayEcho {
		s.conduct.delay, s.conduct.delaySeen = d, now
	}
	s.conduct.leaving = b.Leaving
}

// newToken returns a random takeover.Record.Token. Options.Rand would repeat its tokens after a restore if it has a fixed seed.
func newToken() uint64 { return rand.Uint64() | 1 }

// pairState returns placement.CopysetState.Pair. The caller holds the lock.
func (cs *Copysets) pairState(c *copyset, want int) placement.PairState {
	t, rec := cs.t, c.rec
	out := placement.PairState{
		Want: want, Undisturbed: cs.undisturbed(c), Shutdown: t.planned.Shutdown, Salvaging: t.Salvages.mu.rec.Run.Has(rec.ID), Token: newToken(),
	}
	if out.Undisturbed {
		return out
	}
	out.Now = t.o.Now()
	out.InUse, out.Waiting = cs.inUse(rec, out.Now), cs.waits(rec).Waiting(out.Now)
	out.TransferOverdue = !c.transferBegan.IsZero() && out.Now.Sub(c.transferBegan) > transferMax
	out.Hosts = make(map[layout.ChunkserverID]takeover.Host, len(rec.Peers))
	for _, p := range rec.Peers {
		h := cs.host(rec, p, out.Now)
		cs.addLink(&h, c, p, out.Now)
		out.Hosts[p.Chunkserver] = h
	}
	return out
}

// host returns the condition of a member's chunkserver. The caller holds the lock.
func (cs *Copysets) host(rec *placement.Copyset, p placement.Peer, now time.Time) takeover.Host {
	t := cs.t
	s := t.Chunkservers.get(p.Chunkserver)
	if s == nil { // restored metadata may lack one that runs
		_, removed := t.Chunkservers.mu.removed[p.Chunkserver]
		return takeover.Host{Lost: removed || !t.young(now)}
	}
	var other *server
	for _, q := range rec.Peers {
		if o := t.Chunkservers.get(q.Chunkserver); q.Role == placement.Voter && o != nil && o != s && o.up {
			other = o
		}
	}

	h := takeover.Host{Maintenance: t.planned.Maintenance[p.Chunkserver]}
	if !s.up {
		stopped := s.hasStopped()
		overdue := other != nil && other.beat.Sub(latest(s.beat, other.conduct.heardSince)) > t.takeOverAfter()
		timedOut := overdue && (stopped || !t.links.ShowsLife(p.Chunkserver, now))
		// If the other has started since, both may be booting.
		stoppedFirst := stopped && other != nil && !other.conduct.heardSince.After(s.beat)
		h.Dead = timedOut || stoppedFirst
		h.Lost = h.Dead && s.diskError != ""
		return h
	}

	h.Fenced = s.revision >= t.o.Revision
	h.Stopping = s.conduct.leaving
	h.Stalled = s.disk.Stalled > 0
	h.Delay = s.conduct.delay
	h.Stale = now.Sub(s.beat) > freshFor
	h.Lost = s.diskError != "" && !h.Stalled
	return h
}

// takeOverAfter is how long a voter must be unreachable before the other takes over. After an outage of 3 s, streams reconnect
// within 5 s, and the probe of a chunkserver needs one more round.
func (t *Topology) takeOverAfter() time.Duration { return t.o.DownAfter + presenceEvery }

// hasStopped reports whether the chunkserver's last process has reported its stop.
func (s *server) hasStopped() bool { return s.stopped != 0 && s.stopped == s.dir.Run }

// addLink adds what depends on a member's link with the leader, or on the other voter. The caller holds the lock.
func (cs *Copysets) addLink(h *takeover.Host, c *copyset, p placement.Peer, now time.Time) {
	t := cs.t
	s := t.Chunkservers.get(p.Chunkserver)
	voters, two := c.rec.TwoVoters()
	switch {
	case s == nil:
	case p.Role == placement.Learner:
		var broken time.Time
		broken, h.Unreached = t.links.LastBroken(c.leader, p.Chunkserver, now)
		h.RestsUntil = c.faults[p.ID].restsUntil(s, broken)
	case two && p.Role == placement.Voter:
		h.Overdue = cs.waits(c.rec).TooLong(latest(s.conduct.heardSince, s.conduct.stallSeen), now)
		other := t.Chunkservers.get(voters[1-slices.Index(voters[:], p)].Chunkserver)
		if other == nil {
			return
		}
		verdict := t.links.Verdict(s.rec.Zone, other.rec.Zone)
		loses := verdict.Winner != s.rec.Zone || s.rec.Zone == other.rec.Zone && s.rec.ID > other.rec.ID
		_, h.Unreached = t.links.LastBroken(other.rec.ID, p.Chunkserver, now)
		h.Outvoted = verdict.Final && loses
		h.Needed = cs.isNeeded(s, other, now)
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// undisturbed returns placement.PairState.Undisturbed, which is the fast path. The caller holds the lock.
func (cs *Copysets) undisturbed(c *copyset) bool {
	r := c.rec
	if r.Pair == nil || len(r.Pair.Current) != 2 || len(r.Peers) != 2 || len(r.Removed) > 0 || r.Op != nil {
		return false
	}
	for _, p := range r.Peers {
		s, rep := cs.t.Chunkservers.get(p.Chunkserver), c.reports[p.Chunkserver]
		runs := s != nil && s.up && !s.conduct.leaving && !cs.t.planned.Maintenance[p.Chunkserver]
		works := rep != nil && rep.Peer == p.ID && rep.ConfVersion == r.ConfVersion && rep.Error == ""
		if !runs || !works || s.diskError != "" || s.disk.Stalled > 0 {
			return false
		}
	}
	return !cs.waits(r).Waiting(cs.t.o.Now())
}

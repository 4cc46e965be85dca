package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// BrokenPair is a daemon that cannot reach a chunkserver, although both are running.
type BrokenPair struct {
	From  Daemon
	To    layout.ChunkserverID
	Cause string
	// Relayed is set if a gateway reaches the chunkserver through another one.
	Relayed bool
}

// Lag is a replica that is behind its leader.
type Lag struct {
	Chunkserver layout.ChunkserverID
	// Entries is the number of committed entries that it lacks. It is 0 in an idle copyset.
	Entries uint64
}

// NetworkState is the state of the network at one instant. The caller must not modify it.
type NetworkState struct {
	// Pairs are ordered by To; chunkservers come before gateways.
	Pairs  []BrokenPair
	Silent map[layout.ChunkserverID]bool
	Behind map[layout.CopysetID][]Lag
	// Committed has an index that each leader has reported as committed: behindFor ago, or else as early as is known.
	Committed map[layout.CopysetID]uint64
	// CutOff holds the gateways that cannot reach some copysets. The value is true if hosts are directed to other
	// gateways.
	CutOff map[uint64]bool
	// Lists holds the metaservers configured in each running daemon.
	Lists map[Daemon][]string
}

// State returns the state of the network.
func (t *Links) State(c *Cluster, now time.Time) NetworkState {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := NetworkState{
		Pairs: t.pairs(c, now), Silent: map[layout.ChunkserverID]bool{}, Behind: map[layout.CopysetID][]Lag{},
		CutOff: t.plan.cutOff, Lists: map[Daemon][]string{}, Committed: make(map[layout.CopysetID]uint64, len(c.Copysets)),
	}
	for name, d := range t.daemons {
		s := c.Servers[name.Chunkserver]
		if s != nil && !s.Up && d.silent(now) {
			v.Silent[s.ID] = true
		}
		if len(d.list) > 0 && (v.Silent[name.Chunkserver] || now.Sub(d.beats.to) <= linkReportTTL) {
			v.Lists[name] = d.list
		}
	}
	broken := map[[2]layout.ChunkserverID]bool{}
	for _, p := range v.Pairs {
		broken[[2]layout.ChunkserverID{p.From.Chunkserver, p.To}], broken[[2]layout.ChunkserverID{p.To, p.From.Chunkserver}] = true, true
	}
	for _, s := range c.Copysets {
		if lags := t.behind(s, broken); lags != nil {
			v.Behind[s.Record.ID] = lags
		}
		if s.Leader != nil {
			v.Committed[s.Record.ID] = t.committed(s)
		}
	}
	return v
}

// pairs applies rule 1.
func (t *Links) pairs(c *Cluster, now time.Time) (out []BrokenPair) {
	for name, d := range t.daemons {
		if now.Sub(d.beats.to) > linkReportTTL {
			continue
		}
		for _, b := range d.broken {
			dead := span{d.beats.to.Add(-b.For), d.beats.to}
			if s := c.Servers[b.To]; s != nil && overlap(dead, d.beats, t.running(s, now)) >= brokenFor {
				out = append(out, BrokenPair{name, b.To, b.Cause, b.Relayed})
			}
		}
	}
	slices.SortFunc(out, func(a, b BrokenPair) int {
		return cmp.Or(cmp.Compare(a.To, b.To), cmp.Compare(a.From.Gateway, b.From.Gateway), cmp.Compare(a.From.Chunkserver, b.From.Chunkserver))
	})
	return out
}

// running returns the span in which a chunkserver is known to have run, or the zero span if it is down.
func (t *Links) running(s *Server, now time.Time) span {
	if s.Up {
		return t.beats(s.ID)
	}
	if d := t.daemons[Daemon{Chunkserver: s.ID}]; d != nil && d.silent(now) {
		return d.signs
	}
	return span{}
}

// commits holds the commit indexes that one leader reported in one term, oldest first.
type commits struct {
	term    uint64
	samples []sample
}

type sample struct {
	index uint64
	at    time.Time
}

// sample records the commit index of each copyset. Of the samples older than behindFor, only the latest is kept.
func (t *Links) sample(c *Cluster) {
	before := t.commits
	t.commits = make(map[layout.CopysetID]*commits, len(before))
	for _, s := range c.Copysets {
		if s.Leader == nil {
			continue
		}
		at := t.beats(s.LeaderOn).to
		h := before[s.Record.ID]
		if h == nil || h.term != s.Leader.Term {
			h = &commits{term: s.Leader.Term}
		}
		if n := len(h.samples); n == 0 || at.After(h.samples[n-1].at) {
			h.samples = append(h.samples, sample{s.Leader.Commit, at})
		}
		for len(h.samples) > 1 && at.Sub(h.samples[1].at) >= behindFor {
			h.samples = slices.Delete(h.samples, 0, 1)
		}
		t.commits[s.Record.ID] = h
	}
}

// due returns the index that a copyset's leader had committed behindFor before its last report, or 0 if that is not known.
func (t *Links) due(s *CopysetState) uint64 {
	h := t.commits[s.Record.ID]
	if h == nil || h.term != s.Leader.Term {
		return 0
	}
	beats := t.beats(s.LeaderOn)
	old := h.samples[0]
	if old.at.Before(beats.from) || beats.to.Sub(old.at) < behindFor {
		return 0
	}
	return old.index
}

// committed returns NetworkState.Committed for a copyset that has a leader.
func (t *Links) committed(s *CopysetState) uint64 {
	if h := t.commits[s.Record.ID]; h != nil {
		return h.samples[0].index
	}
	return s.Leader.Commit
}

// behind applies rule 3 to the voters whose chunkservers report them.
func (t *Links) behind(s *CopysetState, broken map[[2]layout.ChunkserverID]bool) (out []Lag) {
	if s.Leader == nil {
		return nil
	}
	due := t.due(s)
	for _, m := range s.Leader.Members {
		if m.Role != Voter || m.Chunkserver == s.LeaderOn || s.Reports[m.Chunkserver] == nil {
			continue
		}
		// A dead follower still counts as up for a few seconds. It will be reported as down, not as behind.
		steady := overlap(t.beats(m.Chunkserver)) > 0 && t.beats(s.LeaderOn).to.Sub(t.beats(m.Chunkserver).to) <= gapMax
		if m.Match < due && steady || broken[[2]layout.ChunkserverID{s.LeaderOn, m.Chunkserver}] {
			out = append(out, Lag{m.Chunkserver, s.Leader.Commit - min(max(m.Match, s.Reports[m.Chunkserver].Commit), s.Leader.Commit)})
		}
	}
	return out
}

// Silent reports whether a chunkserver shows signs of life although its heartbeats have stopped.
func (t *Links) Silent(id layout.ChunkserverID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.daemons[Daemon{Chunkserver: id}]
	return d != nil && d.silent(now)
}

// ShowsLife reports whether a daemon or a probe has just seen a sign of life from a chunkserver.
func (t *Links) ShowsLife(id layout.ChunkserverID, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.daemons[Daemon{Chunkserver: id}]
	return d != nil && now.Sub(d.signs.to) <= gapMax
}

package topology

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// copyset is the in-memory state of a copyset.
type copyset struct {
	rec     *placement.Copyset
	reports map[layout.ChunkserverID]*placement.ReplicaReport
	// usage is the usage that the last leader reported.
	usage map[layout.VolumeID]uint64
	kept  map[layout.VolumeID]placement.VersionUsage
	// allocated is the sum of usage, and bytes that of usage and kept.
	allocated, bytes uint64
	// owed caches Copysets.owed. Readers of the lock set it.
	owed atomic.Pointer[uint64]
	// failing records since when each chunkserver has been reporting an error.
	failing map[layout.ChunkserverID]time.Time
	// leader is the leader's chunkserver, or 0 if there is none. leaderless is when the copyset lost its leader.
	leader     layout.ChunkserverID
	leaderless time.Time
	made       time.Time // zero if the copyset was already founded when this term first saw it
	digests    placement.DigestComparison
	progress   placement.Advancement
	catchUps   []placement.CatchUp
	// transferBegan is when a planned takeover first asked for another leader, or zero.
	transferBegan time.Time
	// faults has the replicas whose faults have caused takeovers.
	faults map[layout.PeerID]faultHistory
}

// Copysets holds the copysets' records and the reports of their replicas.
type Copysets struct {
	t *Topology

	mu struct {
		*sync.RWMutex // the Writer's
		copysets      map[layout.CopysetID]*copyset
		// found has the copysets whose leaders have reported, since the last Tick, a membership that is not in the
		// metadata.
		found map[layout.CopysetID]finding
		// former has, for some copysets, a former peer that has reported since then and is not in the metadata.
		former map[layout.CopysetID]placement.Peer
		// volume is the highest volume id in the reports.
		volume layout.VolumeID
		// dirty are the copysets whose reports changed since the last Tick.
		dirty map[layout.CopysetID]struct{}
		// differences counts the differences between replicas that were found.
		differences uint64
		// anyPair is true once a record or a report has shown a pair. Other clusters skip their rules.
		anyPair bool
		pairs   pairEvidence
	}
}

func newCopysets(t *Topology) *Copysets {
	cs := &Copysets{t: t}
	cs.mu.RWMutex = &t.w.RWMutex
	cs.mu.copysets = map[layout.CopysetID]*copyset{}
	cs.mu.found = map[layout.CopysetID]finding{}
	cs.mu.former = map[layout.CopysetID]placement.Peer{}
	cs.mu.dirty = map[layout.CopysetID]struct{}{}
	cs.mu.pairs = newPairEvidence()
	return cs
}

// load reads the records, after those of the chunkservers. It runs before cs is shared.
func (cs *Copysets) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, cs.t.o.Store, copysetTable, func(_ string, v *placement.Copyset) error {
		cs.set(v)
		return nil
	})
}

// get returns a copyset, or nil. The caller holds the lock.
func (cs *Copysets) get(id layout.CopysetID) *copyset { return cs.mu.copysets[id] }

// all returns the copysets. The caller holds the lock and must not modify them.
func (cs *Copysets) all() map[layout.CopysetID]*copyset { return cs.mu.copysets }

// none reports whether there are no copysets. The caller holds the lock.
func (cs *Copysets) none() bool { return len(cs.mu.copysets) == 0 }

// look makes the next Tick compare a copyset's record with its reports. The caller holds the lock.
func (cs *Copysets) look(id layout.CopysetID) { cs.mu.dirty[id] = struct{}{} }

// involve fills in the copysets of a new chunkserver. The caller holds the lock.
func (cs *Copysets) involve(s *server) {
	for id, c := range cs.mu.copysets {
		if slices.Contains(c.rec.Involved(), s.rec.ID) {
			s.copysets[id] = struct{}{}
		}
	}
}

// set replaces the record of a copyset in memory.
func (cs *Copysets) set(rec *placement.Copyset) {
	c := cs.mu.copysets[rec.ID]
	if c == nil {
		c = &copyset{
			reports: map[layout.ChunkserverID]*placement.ReplicaReport{}, failing: map[layout.ChunkserverID]time.Time{}, leaderless: cs.t.o.Now(),
		}
		cs.mu.copysets[rec.ID] = c
		if !rec.Founded {
			c.made = cs.t.o.Now()
		}
	} else {
		cs.mu.pairs.countAlone(c.rec, -1)
		cs.reservedChanged(rec.ID)
		for _, id := range c.rec.Involved() {
			if s := cs.t.Chunkservers.get(id); s != nil {
				delete(s.copysets, rec.ID)
			}
		}
	}
	c.rec = rec
	cs.reservedChanged(rec.ID)
	cs.mu.pairs.countAlone(rec, 1)
	c.transferBegan = time.Time{}
	c.noteReturns()
	cs.mu.anyPair = cs.mu.anyPair || rec.Pair != nil
	for _, id := range rec.Involved() {
		if s := cs.t.Chunkservers.get(id); s != nil {
			s.copysets[rec.ID] = struct{}{}
		}
	}
	for id := range c.reports {
		if !slices.Contains(rec.Involved(), id) {
			delete(c.reports, id)
			delete(c.failing, id)
		}
	}
	cs.lead(c)
	cs.compare(c)
}

// report applies one report to the in-memory state, and reports whether gateways need new exports.
func (cs *Copysets) report(s *server, r *CopysetReport) bool {
	for id := range r.Usage {
		cs.mu.volume = max(cs.mu.volume, id)
	}
	c := cs.mu.copysets[r.Copyset]
	if c != nil && c.rec.Supersedes(c.reports[c.leader], &r.ReplicaReport) {
		cs.mu.former[r.Copyset] = placement.Peer{ID: r.Peer, Chunkserver: s.rec.ID, Role: placement.Voter}
	}
	if _, ok := s.copysets[r.Copyset]; !ok || c == nil {
		s.strays++
		if r.Leader && len(r.Members) > 0 && (c == nil || r.ConfVersion > c.rec.ConfVersion) {
			cs.mu.found[r.Copyset] = finding{s.rec.Pool, r.ReplicaReport}
		}
		return false
	}
	cs.mu.anyPair = cs.mu.anyPair || r.Pair
	rep := r.ReplicaReport
	rep.Error = rep.Error[:min(len(rep.Error), errorMax)]
	if old := c.reports[s.rec.ID]; rep.Error == "" || old != nil && old.Peer != rep.Peer {
		delete(c.failing, s.rec.ID)
	}
	if rep.Error != "" && c.failing[s.rec.ID].IsZero() {
		c.failing[s.rec.ID] = cs.t.o.Now()
	}
	c.reports[s.rec.ID] = &rep
	if c.rec.Pair != nil {
		cs.noteWait(c, s, &rep)
	}
	if rep.Leader && r.Usage != nil {
		c.usage = r.Usage
		c.kept = r.Kept
		c.owed.Store(nil)
		c.bytes = r.sum()
		c.allocated = 0
		for _, n := range r.Usage {
			c.allocated += n
		}
	}
	cs.look(r.Copyset)
	if c.digests.Add(r.Digest) {
		cs.compare(c)
	}
	changed := cs.lead(c)
	if c.rec.Op != nil {
		c.progress.Observe(cs.state(c), cs.t.o.Now())
	}
	return changed
}

// lead derives the leader from the reports, and reports whether it has changed.
func (cs *Copysets) lead(c *copyset) bool {
	var leader layout.ChunkserverID
	var term uint64
	for id, r := range c.reports {
		s := cs.t.Chunkservers.get(id)
		leads := r.Leader && s != nil && s.up && !c.rec.Deposed(r)
		if leads && (r.Term > term || leader == 0) {
			leader = id
			term = r.Term
		}
	}
	if leader == c.leader {
		return false
	}
	if leader == 0 {
		c.leaderless = cs.t.o.Now()
	}
	c.leader = leader
	return true
}

// forGood is how long a replica that cannot recover is considered to have been failing.
const forGood = time.Hour

// state returns a copyset as package placement sees it. The duration of a reported condition is measured up to the last
// heartbeat, because silence proves nothing.
func (cs *Copysets) state(c *copyset) *placement.CopysetState {
	st := &placement.CopysetState{
		Record:  c.rec,
		Reports: make(map[layout.ChunkserverID]*placement.ReplicaReport, len(c.reports)),
	}
	st.Provisioned = cs.t.planner.mu.provisioned[c.rec.ID]
	st.Bytes, st.Estimated = cs.size(c)
	st.Owed = cs.owed(c)
	st.NoProgress = c.progress.NoProgress(c.rec.Op)
	st.CatchUps = c.catchUps
	for id, r := range c.reports {
		if s := cs.t.Chunkservers.get(id); s != nil && s.up {
			st.Reports[id] = r
			if since := c.failing[id]; !since.IsZero() {
				note(&st.Failing, id, s.beat.Sub(since))
			}
			if c.digests.Disproved(r.Peer).Index != 0 && r.Error != "" {
				note(&st.Failing, id, forGood)
			}
		}
	}
	for _, id := range c.rec.Involved() {
		if s := cs.t.Chunkservers.get(id); s != nil && s.up && !s.missing[c.rec.ID].IsZero() {
			note(&st.Missing, id, s.beat.Sub(s.missing[c.rec.ID]))
		}
	}
	if c.leader != 0 {
		st.Leader = st.Reports[c.leader]
		st.LeaderOn = c.leader
	}
	if want := cs.t.Pools.mu.records[c.rec.Pool].Replicas; cs.mu.anyPair || want == 2 {
		st.Classify(want, func() placement.PairState { return cs.pairState(c, want) })
	}
	return st
}

// note sets a duration in a map that is created on demand, because most copysets need none.
func note(m *map[layout.ChunkserverID]time.Duration, id layout.ChunkserverID, d time.Duration) {
	if *m == nil {
		*m = map[layout.ChunkserverID]time.Duration{}
	}
	(*m)[id] = d
}

// advance stores the changes to copysets that the reports show.
func (cs *Copysets) advance(ctx context.Context) error {
	for part := range slices.Chunk(cs.outdated(), recordsMax) {
		changed := false
		err := cs.t.w.Update(ctx, func(x *metastore.Tx) error {
			cs.mu.RLock()
			defer cs.mu.RUnlock()
			for _, id := range part {
				st := cs.state(cs.mu.copysets[id])
				next, ok := placement.Advance(st)
				if !ok {
					continue
				}
				changed = true
				cs.ended(st, next)
				cs.logTakeover(st.Record, next)
				cs.t.Copysets.put(x, next)
				if p, ok := st.FaultyVoter(next); ok {
					x.Apply(func() { cs.noteFault(cs.get(id), p) })
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		if changed {
			cs.t.planner.hurry()
			cs.t.o.Changed()
		}
	}
	return nil
}

// outdated returns the dirty copysets whose records have to change, so that few transactions store them. Takeovers come first.
func (cs *Copysets) outdated() []layout.CopysetID {
	cs.mu.Lock()
	dirty := slices.Sorted(maps.Keys(cs.mu.dirty))
	clear(cs.mu.dirty)
	cs.mu.Unlock()

	var takeovers, others []layout.CopysetID
	for part := range slices.Chunk(dirty, recordsMax) {
		cs.mu.RLock()
		for _, id := range part {
			switch next, changed := placement.Advance(cs.state(cs.mu.copysets[id])); {
			case changed && next.TakeoverOrdered():
				takeovers = append(takeovers, id)
			case changed:
				others = append(others, id)
			}
		}
		cs.mu.RUnlock()
	}
	return append(takeovers, others...)
}

// ended logs the end of an operation.
func (cs *Copysets) ended(st *placement.CopysetState, next *placement.Copyset) {
	if op := st.Record.Op; op != nil && (next.Op == nil || next.Op.NewPeer != op.NewPeer) {
		cs.t.o.Log.Info("peer replaced", zap.Uint64("copyset", uint64(next.ID)), zap.String("kind", op.Kind),
			zap.Uint64("old", uint64(op.OldPeer)), zap.Uint64("new", uint64(op.NewPeer)), zap.String("given_up", op.Error))
	}
}

// Members returns the records of all copysets, in no particular order. The caller must not modify them.
func (cs *Copysets) Members() []*placement.Copyset {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	out := make([]*placement.Copyset, 0, len(cs.mu.copysets))
	for _, c := range cs.mu.copysets {
		out = append(out, c.rec)
	}
	return out
}

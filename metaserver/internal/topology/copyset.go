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

// copyset is a copyset in memory.
type copyset struct {
	rec     *placement.Copyset
	reports map[layout.ChunkserverID]*placement.ReplicaReport
	// usage is the usage that the last leader reported.
	usage map[layout.VolumeID]uint64
	kept  map[layout.VolumeID]placement.VersionUsage
	// failing has the time since when a chunkserver has been reporting an error.
	failing map[layout.ChunkserverID]time.Time
	// leader is the chunkserver that leads, 0 for none; leaderless is the time since when there is none.
	leader     layout.ChunkserverID
	leaderless time.Time
	made       time.Time // zero if the record was founded when this term came to know it
	digests    placement.DigestComparison
}

// Copysets has the copysets: their records, and the reports of their replicas.
type Copysets struct {
	t *Topology

	mu struct {
		*sync.RWMutex // the Writer's
		copysets      map[layout.CopysetID]*copyset
		// found are the copysets whose leaders have reported, since the last Tick, a membership that is not on record.
		found map[layout.CopysetID]finding
		// volume is the highest volume id in the reports.
		volume layout.VolumeID
		// dirty are the copysets whose reports changed since the last Tick.
		dirty map[layout.CopysetID]struct{}
		// differences counts the differences between replicas that were found.
		differences uint64
	}
}

func newCopysets(t *Topology) *Copysets {
	cs := &Copysets{t: t}
	cs.mu.RWMutex = &t.w.RWMutex
	cs.mu.copysets = map[layout.CopysetID]*copyset{}
	cs.mu.found = map[layout.CopysetID]finding{}
	cs.mu.dirty = map[layout.CopysetID]struct{}{}
	return cs
}

// load reads the records, after those of the chunkservers. The caller has not shared cs yet.
func (cs *Copysets) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, cs.t.o.Store, copysetTable, func(_ string, v *placement.Copyset) error {
		cs.set(v)
		return nil
	})
}

// get returns a copyset, or nil. The caller holds the lock.
func (cs *Copysets) get(id layout.CopysetID) *copyset { return cs.mu.copysets[id] }

// all returns the copysets. The caller holds the lock, and changes nothing.
func (cs *Copysets) all() map[layout.CopysetID]*copyset { return cs.mu.copysets }

// none tells whether there is no copyset. The caller holds the lock.
func (cs *Copysets) none() bool { return len(cs.mu.copysets) == 0 }

// look has the next Tick compare the record of a copyset with its reports. The caller holds the lock.
func (cs *Copysets) look(id layout.CopysetID) { cs.mu.dirty[id] = struct{}{} }

// involve notes the copysets of a new chunkserver. The caller holds the lock.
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
		if cs.mu.copysets[rec.ID] = c; !rec.Founded {
			c.made = cs.t.o.Now()
		}
	} else {
		for _, id := range c.rec.Involved() {
			if s := cs.t.Chunkservers.get(id); s != nil {
				delete(s.copysets, rec.ID)
			}
		}
	}
	c.rec = rec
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

// report applies one report to the state in memory. It returns whether gateways need new exports.
func (cs *Copysets) report(s *server, r *CopysetReport) bool {
	for id := range r.Usage {
		cs.mu.volume = max(cs.mu.volume, id)
	}
	c := cs.mu.copysets[r.Copyset]
	if _, ok := s.copysets[r.Copyset]; !ok || c == nil {
		s.strays++
		if r.Leader && len(r.Members) > 0 && (c == nil || r.ConfVersion > c.rec.ConfVersion) {
			cs.mu.found[r.Copyset] = finding{s.rec.Pool, r.ReplicaReport}
		}
		return false
	}
	rep := r.ReplicaReport
	rep.Error = rep.Error[:min(len(rep.Error), errorMax)]
	if old := c.reports[s.rec.ID]; rep.Error == "" || old != nil && old.Peer != rep.Peer {
		delete(c.failing, s.rec.ID)
	}
	if rep.Error != "" && c.failing[s.rec.ID].IsZero() {
		c.failing[s.rec.ID] = cs.t.o.Now()
	}
	c.reports[s.rec.ID] = &rep
	if rep.Leader && r.Usage != nil {
		c.usage, c.kept = r.Usage, r.Kept
	}
	cs.look(r.Copyset)
	if c.digests.Add(r.Digest) {
		cs.compare(c)
	}
	return cs.lead(c)
}

// lead derives the leader from the reports. It returns whether the leader changed.
func (cs *Copysets) lead(c *copyset) bool {
	var leader layout.ChunkserverID
	var term uint64
	for id, r := range c.reports {
		if s := cs.t.Chunkservers.get(id); r.Leader && s != nil && s.up && (r.Term > term || leader == 0) {
			leader, term = id, r.Term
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

// forGood is the time that a replica counts as failing when it can not recover.
const forGood = time.Hour

// state returns the scheduler's view of a copyset. The duration of a reported state ends with the last
// heartbeat: silence proves nothing.
func (cs *Copysets) state(c *copyset) *placement.CopysetState {
	st := &placement.CopysetState{
		Record:  c.rec,
		Reports: make(map[layout.ChunkserverID]*placement.ReplicaReport, len(c.reports)),
		Missing: map[layout.ChunkserverID]time.Duration{},
		Failing: map[layout.ChunkserverID]time.Duration{},
	}
	for id, r := range c.reports {
		if s := cs.t.Chunkservers.get(id); s != nil && s.up {
			st.Reports[id] = r
			if since := c.failing[id]; !since.IsZero() {
				st.Failing[id] = s.beat.Sub(since)
			}
			if c.digests.Disproved(r.Peer).Index != 0 && r.Error != "" {
				st.Failing[id] = forGood
			}
		}
	}
	for _, id := range c.rec.Involved() {
		if s := cs.t.Chunkservers.get(id); s != nil && s.up && !s.missing[c.rec.ID].IsZero() {
			st.Missing[id] = s.beat.Sub(s.missing[c.rec.ID])
		}
	}
	if c.leader != 0 {
		st.Leader, st.LeaderOn = st.Reports[c.leader], c.leader
	}
	return st
}

// advance stores the changes of copysets that the reports show.
func (cs *Copysets) advance(ctx context.Context) error {
	cs.mu.Lock()
	dirty := slices.Sorted(maps.Keys(cs.mu.dirty))
	clear(cs.mu.dirty)
	cs.mu.Unlock()
	for part := range slices.Chunk(dirty, recordsMax) {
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
				cs.t.Copysets.put(x, next)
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

// ended logs the end of an operation.
func (cs *Copysets) ended(st *placement.CopysetState, next *placement.Copyset) {
	if op := st.Record.Op; op != nil && (next.Op == nil || next.Op.NewPeer != op.NewPeer) {
		cs.t.o.Log.Info("peer replaced", zap.Uint64("copyset", uint64(next.ID)), zap.String("kind", op.Kind),
			zap.Uint64("old", uint64(op.OldPeer)), zap.Uint64("new", uint64(op.NewPeer)), zap.String("given_up", op.Error))
	}
}

// Members returns the records of all copysets, in no order. The caller must not change them.
func (cs *Copysets) Members() []*placement.Copyset {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	out := make([]*placement.Copyset, 0, len(cs.mu.copysets))
	for _, c := range cs.mu.copysets {
		out = append(out, c.rec)
	}
	return out
}

package topology

import (
	"context"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// idStep is how far chunkserver and gateway ids advance after older metadata is restored. It has to exceed the number
// of ids issued since the backup, but people type these ids, and gateway ids have only 16 bits.
const idStep = 256

// RecoverAfterRestore raises the next free ids above every id that nodes may have seen, after older metadata was
// restored. above is such a bound for copysets and peers. It drops operations in progress, because their new peers may
// have come and gone; the leaders report the actual membership. It marks peers as seen, so that none is created again
// as a founding member. No replica of a copyset with two counts as current any more. It runs before t is shared, and is safe to retry.
func (t *Topology) RecoverAfterRestore(ctx context.Context, above uint64) error {
	err := t.w.Update(ctx, func(x *metastore.Tx) error {
		ids := t.ids.In(x)
		ids.Chunkserver += idStep
		ids.Gateway = min(ids.Gateway+idStep, max(ids.Gateway, gatewaysMax-idStep))
		ids.Copyset = max(ids.Copyset, layout.CopysetID(above))
		ids.Peer = max(ids.Peer, layout.PeerID(above))
		t.Salvages.recoverAfterRestore(x)
		return nil
	})
	if err != nil {
		return err
	}
	if err := t.Pools.recoverAfterRestore(ctx); err != nil {
		return err
	}
	ids := slices.Sorted(maps.Keys(t.Copysets.mu.copysets))
	for len(ids) > 0 {
		err := t.w.Update(ctx, func(x *metastore.Tx) error {
			for ; len(ids) > 0 && x.Len() < recordsMax; ids = ids[1:] {
				t.Copysets.recoverAfterRestore(x, t.Copysets.mu.copysets[ids[0]].rec)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// recoverAfterRestore adds the change to one copyset to x. A copyset that was never recorded as having a leader may
// never have been created, so its record is deleted. If the copyset does exist, its leader's report restores the record
// (takeBack).
func (cs *Copysets) recoverAfterRestore(x *metastore.Tx, rec *placement.Copyset) {
	if !rec.Founded {
		x.Delete(copysetTable, key(uint64(rec.ID)))
		x.Apply(func() {
			cs.mu.pairs.countAlone(rec, -1)
			delete(cs.mu.copysets, rec.ID)
			cs.t.Chunkservers.forget(rec.ID)
		})
		return
	}
	if rec.Op == nil && rec.Pair == nil && !slices.ContainsFunc(rec.Peers, func(p placement.Peer) bool { return !p.Seen }) {
		return
	}
	next := *rec
	next.Op = nil
	next.Pair = rec.Pair.Forget(newToken())
	next.Peers = slices.Clone(rec.Peers)
	for i := range next.Peers {
		next.Peers[i].Seen = true
	}
	cs.t.Copysets.put(x, &next)
}

// Complete reports whether the running chunkservers have had time to report, and the copysets that their leaders have
// reported are in the metadata. It says nothing about chunkservers that are down.
func (t *Topology) Complete() bool {
	t.w.RLock()
	defer t.w.RUnlock()
	return t.o.Now().Sub(t.began) > t.o.DownAfter && len(t.Copysets.mu.found) == 0
}

// WithStrays returns a chunkserver of a pool that has replicas of unknown copysets, or 0 if there is none.
func (t *Topology) WithStrays(pool string) layout.ChunkserverID {
	t.w.RLock()
	defer t.w.RUnlock()
	for _, id := range slices.Sorted(maps.Keys(t.Chunkservers.mu.servers)) {
		if s := t.Chunkservers.mu.servers[id]; s.up && s.strays > 0 && s.rec.Pool == pool {
			return id
		}
	}
	return 0
}

// CopysetIDs returns all copysets in the metadata, in no particular order.
func (t *Topology) CopysetIDs() []layout.CopysetID {
	t.w.RLock()
	defer t.w.RUnlock()
	return slices.Collect(maps.Keys(t.Copysets.mu.copysets))
}

// LastSalvage returns the number of the cluster's last salvage.
func (t *Topology) LastSalvage() uint64 {
	t.w.RLock()
	defer t.w.RUnlock()
	return t.Salvages.mu.rec.Number
}

// SalvageOf returns the number of the last salvage order that a copyset has executed, or 0. known is false if none of its
// replicas has reported.
func (t *Topology) SalvageOf(id layout.CopysetID) (number uint64, known bool) {
	t.w.RLock()
	defer t.w.RUnlock()
	c := t.Copysets.get(id)
	if c == nil {
		return 0, false
	}
	for _, r := range c.reports {
		number = max(number, r.Salvage)
	}
	return number, len(c.reports) > 0
}

// MajorityReported reports whether enough chunkservers have sent a heartbeat in this term to reveal stale metadata: a
// majority, or any one once the others count as down.
func (t *Topology) MajorityReported() bool {
	t.w.RLock()
	defer t.w.RUnlock()
	heard := 0
	for _, s := range t.Chunkservers.mu.servers {
		if !s.beat.IsZero() {
			heard++
		}
	}
	return heard > len(t.Chunkservers.mu.servers)/2 || heard > 0 && t.o.Now().Sub(t.began) > t.o.DownAfter
}

// finding is a leader's report of a membership that is not in the metadata.
type finding struct {
	pool   string
	leader placement.ReplicaReport
}

// takeBack stores the copysets and memberships that only the leaders know of, as happens after etcd is restored.
func (cs *Copysets) takeBack(ctx context.Context) error {
	cs.mu.Lock()
	found := cs.mu.found
	if len(found) > 0 {
		cs.mu.found = map[layout.CopysetID]finding{}
	}
	cs.mu.Unlock()
	for part := range slices.Chunk(slices.Sorted(maps.Keys(found)), recordsMax) {
		err := cs.t.w.Update(ctx, func(x *metastore.Tx) error {
			cs.mu.RLock()
			defer cs.mu.RUnlock()
			ids := cs.t.ids.In(x)
			for _, id := range part {
				f := found[id]
				var rec *placement.Copyset
				if c := cs.mu.copysets[id]; c != nil {
					rec = c.rec
				}
				next := placement.FromLeader(rec, id, f.pool, &f.leader, newToken())
				ids.Copyset = max(ids.Copyset, id+1)
				for _, p := range next.Peers {
					ids.Peer = max(ids.Peer, p.ID+1)
				}
				cs.t.Copysets.put(x, next)
				cs.t.o.Log.Warn("adopting a membership that a copyset's leader reports and the metadata lacks",
					zap.Uint64("copyset", uint64(id)), zap.Bool("known", rec != nil), zap.Uint64("conf_version", next.ConfVersion))
			}
			x.Apply(cs.t.Pools.derive)
			return nil
		})
		if err != nil {
			return err
		}
		cs.t.planner.hurry()
		cs.t.o.Changed()
	}
	return nil
}

// recordFormer stores the former peers that only their own reports know of, so that their replicas are removed.
func (cs *Copysets) recordFormer(ctx context.Context) error {
	cs.mu.Lock()
	former := maps.Clone(cs.mu.former)
	clear(cs.mu.former)
	cs.mu.Unlock()
	for part := range slices.Chunk(slices.Sorted(maps.Keys(former)), recordsMax) {
		err := cs.t.w.Update(ctx, func(x *metastore.Tx) error {
			cs.mu.RLock()
			defer cs.mu.RUnlock()
			for _, id := range part {
				if c := cs.mu.copysets[id]; c != nil {
					cs.put(x, c.rec.WithFormer(former[id]))
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

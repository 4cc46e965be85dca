package topology

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// directoryTable has the last known state of the directories. It is stored in groups, because it changes with every
// heartbeat during writes. Changes are stored every keepEvery, so that the next active metaserver knows them too.
const (
	directoryTable = "directory"
	directoryGroup = 100
	keepEvery      = 500 * time.Millisecond
)

// claimMax bounds how long a registration waits to learn whether the chunkserver is running elsewhere.
const claimMax = 2500 * time.Millisecond

type knownGroup struct {
	Known []DirState `json:"known"`
}

// claim calls DataDir.CheckClaim for the directory of s. The caller holds the lock.
func (ss *Chunkservers) claim(s *server, tr *DirReport, address string) error {
	return s.dir.CheckClaim(DirClaim{
		DirReport: tr, Address: address, Recorded: s.rec.Address, Now: ss.t.o.Now(), Began: ss.t.began, DownAfter: ss.t.o.DownAfter,
	})
}

// yieldFailed rejects the heartbeat of a process whose disk has failed, if another process is waiting for the directory. The
// disk was then moved, and the heartbeats would make it count as a copy. The caller holds the lock.
func (ss *Chunkservers) yieldFailed(s *server, b *Heartbeat) error {
	r := &s.dir.rival
	if b.DiskError == "" || b.Run == r.run || ss.t.o.Now().Sub(r.last) > rivalMax {
		return nil
	}
	return apierr.New(apierr.Denied, "the disk of chunkserver %d has failed here, and is now at %s: this process must not serve any more", b.ID, r.address)
}

// awaitClaim waits up to claimMax for the decision whether a registering process may use the directory.
func (ss *Chunkservers) awaitClaim(ctx context.Context, r *Registration) error {
	end := time.NewTimer(claimMax)
	defer end.Stop()
	for {
		ss.mu.Lock()
		s := ss.mu.servers[ss.mu.uuids[r.UUID]]
		var err error
		if s != nil && (r.ID == 0 || r.ID == s.rec.ID) { // otherwise register rejects it, with the reason
			if r.Newest {
				ss.t.o.Log.Warn("an administrator has marked this directory as the newest", zap.Uint64("chunkserver", uint64(s.rec.ID)))
				s.dir.newest()
			}
			err = ss.claim(s, &r.DirReport, r.Address)
		}
		ss.mu.Unlock()
		if !apierr.Is(err, apierr.Precondition) {
			return err
		}
		select {
		case <-time.After(tickEvery):
		case <-end.C:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// loadDirectory loads the state that an earlier metaserver stored. It runs before ss is shared.
func (ss *Chunkservers) loadDirectory(g *knownGroup) {
	for _, k := range g.Known {
		if s := ss.mu.servers[k.ID]; s != nil {
			k.Generation = max(k.Generation, s.dir.Generation)
			s.dir.DirState, s.kept = k, k
		}
	}
}

// keepDirectories stores the directories whose state has changed, every keepEvery.
func (ss *Chunkservers) keepDirectories(ctx context.Context) error {
	now := ss.t.o.Now()
	groups := map[layout.ChunkserverID]*knownGroup{}
	ss.mu.Lock()
	if now.Sub(ss.mu.kept) < max(keepEvery, ss.t.o.Store.CachePause()) {
		ss.mu.Unlock()
		return nil
	}
	ss.mu.kept = now
	for id, s := range ss.mu.servers {
		if s.dir.DirState != s.kept {
			groups[id/directoryGroup] = &knownGroup{}
		}
	}
	if len(groups) > 0 {
		for _, id := range slices.Sorted(maps.Keys(ss.mu.servers)) {
			if g := groups[id/directoryGroup]; g != nil {
				g.Known = append(g.Known, ss.mu.servers[id].dir.DirState)
			}
		}
	}
	ss.mu.Unlock()
	for part := range slices.Chunk(slices.Sorted(maps.Keys(groups)), recordsMax) {
		err := ss.t.w.Update(ctx, func(x *metastore.Tx) error {
			for _, n := range part {
				x.Put(directoryTable, key(uint64(n)), groups[n])
				x.Apply(func() { ss.keptDirectories(groups[n]) })
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// keptDirectories records in memory that a group is stored.
func (ss *Chunkservers) keptDirectories(g *knownGroup) {
	for _, k := range g.Known {
		if s := ss.mu.servers[k.ID]; s != nil {
			s.kept = k
		}
	}
}

// doubt stores that the replicas in a directory may be stale, before it is accepted on an administrator's word.
func (cs *Copysets) doubt(ctx context.Context, directory [16]byte) error {
	return cs.t.w.Update(ctx, func(x *metastore.Tx) error {
		cs.mu.RLock()
		defer cs.mu.RUnlock()
		s := cs.t.Chunkservers.get(cs.t.Chunkservers.mu.uuids[directory])
		if s == nil {
			return nil
		}
		for _, id := range slices.Sorted(maps.Keys(s.copysets)) {
			c := cs.get(id)
			next := c.rec.Doubt(s.rec.ID, newToken())
			if next == c.rec {
				continue
			}
			if x.Len() >= recordsMax {
				x = x.Then()
			}
			cs.put(x, next)
			x.Apply(func() { // the report is from the directory's previous process
				delete(c.reports, s.rec.ID)
				cs.lead(c)
			})
		}
		return nil
	})
}

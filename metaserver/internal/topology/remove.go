package topology

import (
	"context"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// removal is the tombstone of a removed chunkserver. Its directory may come back with replicas that have been replaced,
// so its id can never register again.
type removal struct {
	ID            layout.ChunkserverID `json:"id"`
	RemovedUnixMs int64                `json:"removed_unix_ms"`
	// DiskUUID is as in ChunkserverRecord.
	DiskUUID string `json:"disk_uuid,omitempty"`
	// Erase allows erasing the drive; see disk_erasure.go.
	Erase bool `json:"erase,omitempty"`
}

// Remove removes a chunkserver from the metadata. It has to be down, and no copyset may need it.
func (ss *Chunkservers) Remove(ctx context.Context, id layout.ChunkserverID) error {
	err := ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		s := ss.mu.servers[id]
		if s == nil {
			return apierr.New(apierr.NotFound, "there is no chunkserver %d: see ashlar chunkserver list", id)
		}
		if err := ss.removable(s); err != nil {
			return err
		}
		ss.remove(x, s)
		return nil
	})
	if err != nil {
		return err
	}
	ss.t.o.Log.Info("chunkserver removed", zap.Uint64("chunkserver", uint64(id)))
	ss.t.o.Changed()
	ss.t.wake()
	return nil
}

// remove adds the removal of a chunkserver to x.
func (ss *Chunkservers) remove(x *metastore.Tx, s *server) {
	id := s.rec.ID
	x.Delete(chunkserverTable, key(uint64(id)))
	tombstone := removal{ID: id, RemovedUnixMs: ss.t.o.Now().UnixMilli(), DiskUUID: s.rec.DiskUUID, Erase: s.rec.Removing && s.rec.Erase}
	x.Put(removalTable, key(uint64(id)), tombstone)
	x.Apply(func() {
		ss.drop(s)
		ss.mu.removed[id] = tombstone
	})
}

// removable returns why a chunkserver cannot be removed, or nil if it can.
func (ss *Chunkservers) removable(s *server) error {
	id := s.rec.ID
	now := ss.t.o.Now()
	switch {
	case s.up:
		return apierr.New(apierr.Precondition, "chunkserver %d is up: move its data away first (ashlar disk remove %d)", id, id)
	case s.beat.IsZero() && ss.t.young(now):
		return ss.t.tooYoung(now)
	}
	return Needed(*s.rec, ss.t.state().Copysets)
}

// Needed returns the reason why the copysets still need a chunkserver, or nil if they do not.
func Needed(s ChunkserverRecord, copysets []*placement.CopysetState) error {
	id := s.ID
	peers := 0
	var moving, missing layout.CopysetID
	for _, c := range copysets {
		if _, ok := c.Record.On(id); ok {
			peers++
		}
		if c.Record.Op.Moves(id) {
			moving = c.Record.ID
		}
		if c.Misses(id) {
			missing = c.Record.ID
		}
	}
	switch {
	case peers > 0 && s.Draining:
		return apierr.New(apierr.Precondition, "%d copysets still have a peer on chunkserver %d: wait until it is drained (ashlar disk remove %d)",
			peers, id, id)
	case peers > 0:
		return apierr.New(apierr.Precondition, "%d copysets have a peer on chunkserver %d: drain it first: ashlar disk remove %d", peers, id, id)
	case moving != 0:
		return apierr.New(apierr.Precondition, "copyset %d is moving a replica from or to chunkserver %d: wait for it to finish (ashlar copyset show %d)",
			moving, id, moving)
	case missing != 0:
		return apierr.New(apierr.Precondition, "copyset %d may still need the replica on chunkserver %d, until all its replicas are healthy and have persisted the membership change: "+
			"start the chunkservers that are down, or wait half a minute (ashlar copyset show %d)", missing, id, missing)
	}
	return nil
}

// RemovedIDs returns the ids of the removed chunkservers, sorted.
func (ss *Chunkservers) RemovedIDs() []layout.ChunkserverID {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	return slices.Sorted(maps.Keys(ss.mu.removed))
}

// drop removes a chunkserver from memory.
func (ss *Chunkservers) drop(s *server) {
	id := s.rec.ID
	delete(ss.mu.servers, id)
	ss.mu.addresses.record(id, s.rec.Address, "")
	delete(ss.mu.uuids, s.rec.UUID)
	for cid := range s.copysets { // replicas that it should have deleted
		c := ss.t.Copysets.get(cid)
		delete(c.reports, id)
		delete(c.failing, id)
	}
	ss.mu.removed[id] = removal{ID: id, DiskUUID: s.rec.DiskUUID}
	ss.t.planner.hurryLocked()
}

// Removed returns the sorted ids of the chunkservers that were removed.
func (ss *Chunkservers) Removed() []layout.ChunkserverID {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	return slices.Sorted(maps.Keys(ss.mu.removed))
}

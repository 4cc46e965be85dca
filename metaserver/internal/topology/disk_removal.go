package topology

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A disk is removed in these steps, each of which the next term continues:
//
//  1. RemoveDisk starts the drain of a working disk, and sets RemoveAfterDrain.
//  2. advanceRemovals sets Removing once the chunkserver is dispensable. RemoveDisk does so for a dead disk.
//  3. The disk agent stops the chunkserver while MayStop holds, or an administrator does.
//  4. removeDrained deletes it.
//  5. The disk agent erases the drive, if disk_erasure.go allows that.

// agentWaitMax bounds how long the deletion of a chunkserver waits for its disk agent to release the disk.
const agentWaitMax = time.Minute

// DiskAgents tells what the disk agents of the machines have reported recently. It is called with the lock held.
type DiskAgents interface {
	// Configured reports whether a machine has the chunkserver's disk in its configuration.
	Configured(layout.ChunkserverID) bool
	// Seen reports whether the chunkserver's disk is plugged into a machine.
	Seen(layout.ChunkserverID) bool
}

// SetDiskAgents sets the source of the disk agents' reports.
func (ss *Chunkservers) SetDiskAgents(a DiskAgents) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.mu.agents = a
}

// NoDisk returns the error for a disk that does not exist.
func NoDisk(id layout.ChunkserverID) error {
	return apierr.New(apierr.NotFound, "there is no disk %d: see ashlar disk list", id)
}

// RemovalOptions modify a removal.
type RemovalOptions struct {
	// Intact means that the disk is known to work even if the chunkserver is not up, so that it is drained first.
	Intact bool
	// Anyway takes step 1 if the removal would be refused.
	Anyway bool
	// KeepData leaves out step 5.
	KeepData bool
}

// RemoveDisk starts the removal of a chunkserver.
func (ss *Chunkservers) RemoveDisk(ctx context.Context, id layout.ChunkserverID, o RemovalOptions) error {
	defer ss.t.wake()
	return ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		s := ss.get(id)
		if s == nil {
			return NoDisk(id)
		}
		rec, err := ss.beginRemoval(s, o.Intact)
		if err != nil && !o.Anyway {
			return err
		}
		if err != nil {
			rec = ss.drainedForRemoval(s)
		}
		ss.chooseErasure(s, &rec, o.KeepData)
		if rec != *s.rec {
			ss.put(x, s, &rec)
		}
		return nil
	})
}

// CheckReplace returns why RemoveDisk would refuse a chunkserver even after another disk was added.
func (ss *Chunkservers) CheckReplace(id layout.ChunkserverID, intact bool) error {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	switch s := ss.get(id); {
	case s == nil:
		return NoDisk(id)
	case s.rec.Removing || !s.dead(intact):
		return nil
	default:
		return dispensable(s, ss.t.state())
	}
}

// dead reports whether the chunkserver's disk cannot serve its data. intact is as in RemovalOptions.
func (s *server) dead(intact bool) bool { return !s.up && !intact || s.up && s.diskError != "" }

// beginRemoval returns the record of a chunkserver whose removal has started. The caller holds the lock.
func (ss *Chunkservers) beginRemoval(s *server, intact bool) (ChunkserverRecord, error) {
	if s.rec.Removing {
		return *s.rec, nil
	}
	if now := ss.t.o.Now(); !ss.t.heard(now) {
		return *s.rec, ss.t.tooYoung(now)
	}
	c := ss.t.state()
	if s.dead(intact) {
		return ss.drained(s, DrainOptions{Remove: true}), dispensable(s, c)
	}
	if unneeded(s, c) {
		return ss.drained(s, DrainOptions{Remove: true}), nil
	}
	if s.rec.Draining { // the status says if it is stuck
		return ss.drainedForRemoval(s), nil
	}
	return ss.drainedForRemoval(s), cmp.Or(drainable(s, c), electing(s, c))
}

// drainedForRemoval returns the record of a chunkserver after step 1. The caller holds the lock.
func (ss *Chunkservers) drainedForRemoval(s *server) ChunkserverRecord {
	rec := ss.drained(s, DrainOptions{})
	rec.RemoveAfterDrain = true
	return rec
}

// electing returns an error if none of a chunkserver's copysets has a leader. It is not known then where their replicas can go.
func electing(s *server, c *placement.Cluster) error {
	held := slices.DeleteFunc(slices.Clone(c.Copysets), func(cs *placement.CopysetState) bool { return !cs.Record.Holds(s.rec.ID) })
	if len(held) == 0 || slices.ContainsFunc(held, func(cs *placement.CopysetState) bool { return cs.Quorum(c) }) {
		return nil
	}
	return apierr.New(apierr.Precondition, "the data of disk %d cannot move while its copysets elect their leaders: retry in a few seconds", s.rec.ID)
}

// unneeded reports whether the copysets need neither the vote nor the blocks of a chunkserver.
func unneeded(s *server, c *placement.Cluster) bool {
	return Needed(*s.rec, c.Copysets) == nil && dispensable(s, c) == nil
}

// advanceRemovals lets the chunkservers stop whose drains lead to a removal, if they are unneeded or their disks have failed.
// One that is down may only be restarting, so it stays until its replicas have been rebuilt.
func (ss *Chunkservers) advanceRemovals(ctx context.Context) error {
	return ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		var c *placement.Cluster
		for _, s := range ss.mu.servers {
			if !s.rec.RemoveAfterDrain || x.Len() >= recordsMax || !ss.t.heard(ss.t.o.Now()) {
				continue
			}
			if c == nil {
				c = ss.t.state()
			}
			failed := s.up && s.diskError != ""
			if unneeded(s, c) || failed && dispensable(s, c) == nil {
				ss.put(x, s, new(ss.drained(s, DrainOptions{Remove: true})))
			}
		}
		return nil
	})
}

// MayStop reports whether a chunkserver may stop for good now. A dead disk that was given up can return after another one has
// failed, and is needed then.
func (ss *Chunkservers) MayStop(id layout.ChunkserverID) bool {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	s := ss.get(id)
	return s != nil && s.rec.Removing && dispensable(s, ss.t.state()) == nil
}

// awaitsAgent reports whether a chunkserver that could be deleted stays until its disk agent has released the disk. The
// caller holds the lock for writing.
func (ss *Chunkservers) awaitsAgent(s *server) bool {
	now := ss.t.o.Now()
	s.removable = cmp.Or(s.removable, now)
	return ss.mu.agents != nil && ss.mu.agents.Configured(s.rec.ID) && now.Sub(s.removable) < agentWaitMax
}

// clearSuccessors undoes placement.SetSuccessors for the disks that a machine sees: they have only lost their place. The
// caller holds the lock.
func (ss *Chunkservers) clearSuccessors(servers map[layout.ChunkserverID]*placement.Server) {
	for id, s := range servers {
		if s.Successor != 0 && ss.mu.agents != nil && ss.mu.agents.Seen(id) {
			s.Successor = 0
		}
	}
}

// WasRemoved reports whether a chunkserver has been removed, or was given up in a salvage.
func (ss *Chunkservers) WasRemoved(id layout.ChunkserverID) bool {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	_, removed := ss.mu.removed[id]
	return removed || ss.t.Salvages.lost(id)
}

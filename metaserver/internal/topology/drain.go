package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// DrainOptions modify a drain.
type DrainOptions struct {
	// Cancel ends a drain, and the removal after it.
	Cancel bool
	// KeepRemoval refuses to cancel the drain of a chunkserver that is being removed.
	KeepRemoval bool
	// Remove removes the chunkserver once it is down and no copyset needs it.
	Remove bool
	// IfPossible refuses the drain unless the other chunkservers can take all replicas.
	IfPossible bool
	// IfDispensable refuses the drain unless the chunkserver may be stopped now.
	IfDispensable bool
}

// Drain starts or cancels moving all replicas off a chunkserver.
func (ss *Chunkservers) Drain(ctx context.Context, id layout.ChunkserverID, cancel bool) error {
	return ss.DrainWith(ctx, id, DrainOptions{Cancel: cancel})
}

// DrainWith is Drain with options.
func (ss *Chunkservers) DrainWith(ctx context.Context, id layout.ChunkserverID, o DrainOptions) error {
	err := ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.RLock()
		defer ss.mu.RUnlock()
		s := ss.mu.servers[id]
		if s == nil {
			return apierr.New(apierr.NotFound, "there is no chunkserver %d: see ashlar chunkserver list", id)
		}
		if err := ss.checkDrain(s, o); err != nil {
			return err
		}
		if rec := ss.drained(s, o); rec != *s.rec {
			ss.put(x, s, &rec)
		}
		return nil
	})
	ss.t.wake()
	return err
}

// DrainAll starts or cancels the drains of a machine's chunkservers. It starts them only if the others can take all their
// replicas, and cancels none that leads to a removal.
func (ss *Chunkservers) DrainAll(ctx context.Context, machine string, ids []layout.ChunkserverID, cancel bool) error {
	defer ss.t.wake()
	for more := true; more; {
		err := ss.t.w.Update(ctx, func(x *metastore.Tx) error {
			ss.mu.RLock()
			defer ss.mu.RUnlock()
			var todo []*server
			for _, id := range ids {
				if s := ss.get(id); s != nil && s.rec.Draining == cancel && !s.rec.BeingRemoved() {
					todo = append(todo, s)
				}
			}
			if !cancel && len(todo) > 0 {
				if err := ss.checkDrainAll(machine, todo); err != nil {
					return err
				}
			}
			more = len(todo) > recordsMax
			for _, s := range todo[:min(len(todo), recordsMax)] {
				ss.put(x, s, new(ss.drained(s, DrainOptions{Cancel: cancel})))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkDrainAll returns why the replicas of a machine's chunkservers cannot all move. The caller holds the lock.
func (ss *Chunkservers) checkDrainAll(machine string, all []*server) error {
	if now := ss.t.o.Now(); !ss.t.heard(now) {
		return ss.t.tooYoung(now)
	}
	c := ss.t.state()
	ids := map[layout.ChunkserverID]bool{}
	before := homeless(c)
	for _, s := range all {
		c.Servers[s.rec.ID].Draining, ids[s.rec.ID] = true, true
	}
	// The drain must not take the place that an earlier one needs either.
	if after := homeless(c); len(after) > len(before) || slices.ContainsFunc(after, func(v placement.Violation) bool { return ids[v.Chunkserver] }) {
		v := after[max(slices.IndexFunc(after, func(v placement.Violation) bool { return ids[v.Chunkserver] }), 0)]
		why, remedy := "no other machine is up in a zone that lacks a replica", ""
		if v.Blocker == placement.NoSpace {
			why = lackOfSpace(after, v.Pool)
			remedy = "free space (ashlar cluster space), or "
		}
		return apierr.New(apierr.Precondition, "the replicas of %s have nowhere to go, because %s: first %sadd a machine with a disk in pool %q "+
			"(ashlar machine token)", machine, why, remedy, v.Pool)
	}
	for _, cs := range c.Copysets {
		if voters, live := cs.Voters(c); live <= voters/2 && slices.ContainsFunc(cs.Record.Peers, func(p placement.Peer) bool { return ids[p.Chunkserver] }) {
			return apierr.New(apierr.Precondition, "the replicas of %s cannot move, because copysets have no quorum: see ashlar cluster status", machine)
		}
	}
	return nil
}

// lackOfSpace says how much space is missing for the replicas of a pool that have to move.
func lackOfSpace(all []placement.Violation, pool string) string {
	var missing, limit uint64
	for _, v := range all {
		if v.Pool == pool && v.Blocker == placement.NoSpace {
			missing, limit = missing+v.Taken, v.Limit
		}
	}
	return fmt.Sprintf("%s would not fit below %d %% of the other disks", format.RoundedSize(max(missing, 1)), limit)
}

// homeless returns the replicas that have to move, but have no zone or no space to go to. A copyset whose replica is
// moving occupies one zone more for a while, so it is judged as it was before that move, or not at all.
func homeless(c *placement.Cluster) []placement.Violation {
	rest := *c
	rest.Copysets = nil
	for _, s := range c.Copysets {
		if op := s.Record.Op; op == nil {
			rest.Copysets = append(rest.Copysets, s)
		} else if p, _ := s.Record.Peer(op.NewPeer); p.ID == 0 || p.Role != placement.Voter {
			rest.Copysets = append(rest.Copysets, s.Without())
		}
	}
	return slices.DeleteFunc(placement.Violations(&rest), func(v placement.Violation) bool {
		return v.Blocker != placement.NoZone && v.Blocker != placement.NoSpace
	})
}

// drained returns the record of a chunkserver after a drain has started or ended. The caller holds the lock.
func (ss *Chunkservers) drained(s *server, o DrainOptions) ChunkserverRecord {
	rec := *s.rec
	switch {
	case o.Cancel:
		rec.Draining = false
		rec.DrainCopysets = 0
		rec.DrainUnixMs = 0
		rec.Orphaned = false
	case !rec.Draining:
		rec.Draining = true
		rec.DrainCopysets = len(s.copysets)
		rec.DrainUnixMs = ss.t.o.Now().UnixMilli()
	}
	rec.Removing = !o.Cancel && (rec.Removing || o.Remove)
	rec.RemoveAfterDrain = rec.RemoveAfterDrain && rec.Draining && !rec.Removing
	rec.Erase = rec.Erase && rec.BeingRemoved() && (rec.Removing == s.rec.Removing || ss.vacated(s))
	return rec
}

// put adds a change of a chunkserver's drain to x.
func (ss *Chunkservers) put(x *metastore.Tx, s *server, rec *ChunkserverRecord) {
	x.Put(chunkserverTable, key(uint64(rec.ID)), rec)
	x.Apply(func() {
		s.rec = rec
		s.removable = time.Time{}
		ss.t.planner.hurryLocked()
	})
}

// checkDrain tests the conditions of a drain. The caller holds the lock.
func (ss *Chunkservers) checkDrain(s *server, o DrainOptions) error {
	if o.Cancel && o.KeepRemoval && s.rec.BeingRemoved() {
		return apierr.New(apierr.Denied, "chunkserver %d is being removed: only a user with the role admin can cancel that", s.rec.ID)
	}
	if o.Cancel || !o.IfPossible && !o.IfDispensable {
		return nil
	}
	if now := ss.t.o.Now(); ss.t.young(now) {
		for _, other := range ss.mu.servers {
			if other.beat.IsZero() {
				return ss.t.tooYoung(now)
			}
		}
	}
	c := ss.t.state()
	if o.IfDispensable {
		if err := dispensable(s, c); err != nil {
			return err
		}
	}
	if o.IfPossible {
		return drainable(s, c)
	}
	return nil
}

// undeleted returns an error if a working chunkserver still has a former replica, which may have the only copy of a block.
func undeleted(id layout.ChunkserverID, copysets []*placement.CopysetState) error {
	i := slices.IndexFunc(copysets, func(c *placement.CopysetState) bool { return c.HasFormer(id) })
	if i < 0 {
		return nil
	}
	return apierr.New(apierr.Precondition, "chunkserver %d keeps its replica of copyset %d until another one is known to have all its blocks: "+
		"wait, or see ashlar cluster status for the reason", id, copysets[i].Record.ID)
}

// dispensable returns why a chunkserver must not be stopped for good. One that works has to be unneeded. One that does
// not work can be given up if its replicas can be rebuilt, even if no disk is available for that yet.
func dispensable(s *server, c *placement.Cluster) error {
	if s.up && s.diskError == "" {
		return cmp.Or(Needed(*s.rec, c.Copysets), undeleted(s.rec.ID, c.Copysets))
	}
	for _, cs := range c.Copysets {
		if !cs.Record.Holds(s.rec.ID) {
			continue
		}
		voters, live := 0, 0
		for _, p := range cs.Record.Peers {
			if p.Role != placement.Voter {
				continue
			}
			voters++
			if on, r := c.Servers[p.Chunkserver], cs.Reports[p.Chunkserver]; on != nil && on.Up && on.DiskError == "" && r != nil && r.Peer == p.ID && r.Error == "" {
				live++
			}
		}
		if live <= voters/2 && !cs.Dormant() {
			return apierr.New(apierr.Precondition, "copyset %d has no quorum without chunkserver %d, so its disk may have the only copy of some data: "+
				"keep the disk, and follow the advice of ashlar cluster status", cs.Record.ID, s.rec.ID)
		}
	}
	return nil
}

// drainable returns why the other chunkservers cannot take the replicas of s. It modifies c.
func drainable(s *server, c *placement.Cluster) error {
	id := s.rec.ID
	c.Servers[id].Draining = true
	all := placement.Violations(c)
	blocked := func(b placement.Blocker) bool {
		return slices.ContainsFunc(all, func(v placement.Violation) bool { return v.Chunkserver == id && v.Blocker == b })
	}
	switch {
	case blocked(placement.NoZone):
		return apierr.New(apierr.Precondition, "the data of chunkserver %d has nowhere to go, because no other chunkserver is up in a zone that lacks a replica: "+
			"first add a disk to pool %q in zone %s", id, s.rec.Pool, s.rec.Zone)
	case blocked(placement.NoSpace):
		return apierr.New(apierr.Precondition, "the data of chunkserver %d has nowhere to go, because %s: "+
			"first free space (ashlar cluster space), or add a disk to pool %q in zone %s", id, lackOfSpace(all, s.rec.Pool), s.rec.Pool, s.rec.Zone)
	case blocked(placement.NoQuorum) && slices.ContainsFunc(c.Copysets, func(cs *placement.CopysetState) bool {
		voters, live := cs.Voters(c)
		return cs.Record.Holds(id) && live <= voters/2 // not just an election
	}):
		return apierr.New(apierr.Precondition, "the data of chunkserver %d cannot move, because copysets have no quorum: see ashlar cluster status", id)
	}
	return nil
}

// removeDrained removes the chunkservers whose drain had the option Remove, once that is safe.
func (ss *Chunkservers) removeDrained(ctx context.Context) error {
	var removed layout.ChunkserverID
	err := ss.t.w.Update(ctx, func(x *metastore.Tx) error {
		ss.mu.Lock()
		defer ss.mu.Unlock()
		for id, s := range ss.mu.servers {
			if s.rec.Removing && !s.up && ss.removable(s) == nil && !ss.awaitsAgent(s) {
				removed = id
				ss.remove(x, s)
				break
			}
		}
		return nil
	})
	if err == nil && removed != 0 {
		ss.t.o.Log.Info("drained chunkserver removed", zap.Uint64("chunkserver", uint64(removed)))
		ss.t.o.Changed()
	}
	return err
}

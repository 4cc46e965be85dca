package auth

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// removedMax bounds the removals in the State.
	removedMax = 10_000
	// leaveTime is the time that a machine's daemons have to learn of its removal and hand over their leaders and
	// hosts.
	leaveTime = 3 * time.Second
)

// Removals removes machines in steps, each of which follows from the machine's record:
//
//  1. The record is marked as leaving, and the machine's member leaves the built-in etcd.
//  2. Its daemons are told to stop, so that hosts notice no pause. They get leaveTime for that.
//  3. Its chunkservers and gateways are given up (Options.Release).
//  4. Its certificate is revoked and its record deleted, whether or not the daemons have stopped.
type Removals struct {
	c *Credentials
	// since records when this term first told a machine to stop. Only Run uses it.
	since map[string]time.Time
}

// RemoveMachine starts removing the machine with the given name or id. check can veto the removal.
func (rs *Removals) RemoveMachine(ctx context.Context, name string, check func(*Machine) error) error {
	c := rs.c
	var leaving Machine
	err := c.update(ctx, func(x *metastore.Tx) error {
		m := c.Find(name)
		if m == nil {
			return apierr.New(apierr.NotFound, "there is no machine %q: see ashlar machine list", name)
		}
		if c.o.HasEtcd(m.ID) {
			return apierr.New(apierr.Precondition, "ashlar etcd runs on %s, and no metaserver works without it: move the metadata to another etcd first", m.Name)
		}
		if err := check(m); err != nil {
			return err
		}
		leaving = *m
		leaving.Leaving = true
		c.putMachine(x, &leaving)
		return nil
	})
	if err != nil || !rs.Stopping(&leaving) || !rs.silent(&leaving) {
		return err
	}
	return rs.finish(ctx, &leaving)
}

// Stopping reports whether the daemons of a machine have to stop. m may be nil.
func (rs *Removals) Stopping(m *Machine) bool { return m != nil && m.Leaving && !rs.c.o.Needed(m.ID) }

// silent reports whether a machine has no daemons to stop.
func (rs *Removals) silent(m *Machine) bool {
	return rs.c.Followers.Complete() && len(rs.c.Followers.Daemons(m.ID)) == 0
}

// finish takes the last two steps of a removal. A machine that has joined again keeps its daemons.
func (rs *Removals) finish(ctx context.Context, m *Machine) error {
	c := rs.c
	err := c.update(ctx, func(x *metastore.Tx) error {
		if c.Find(m.ID) == nil {
			return nil
		}
		if m.Leaving { // the turn keeps the chunkservers on this machine meanwhile
			var ids []layout.ChunkserverID
			for id, machine := range c.State().Chunkservers {
				if machine == m.ID {
					ids = append(ids, layout.ChunkserverID(id))
				}
			}
			if err := c.o.Release(ctx, m.ID, ids); err != nil {
				return err
			}
		}
		return rs.revoke(x, m.ID, "")
	})
	if err == nil {
		c.o.Log.Info("machine removed", zap.String("machine", m.Name), zap.String("id", m.ID))
	}
	return err
}

// revoke revokes a machine's certificates and deletes its record. heir is the id of the machine that gets its
// chunkservers, or empty.
func (rs *Removals) revoke(x *metastore.Tx, id, heir string) error {
	s := rs.c.State().next(rs.c.o.Now())
	if len(s.Removed) >= removedMax {
		return apierr.New(apierr.Exhausted, "%d machines were removed under this certificate authority, which is the limit: "+
			"replace the authority (ashlar cluster rotate-ca)", removedMax)
	}
	if !s.HasRemoved(id) {
		s.Removed = append(s.Removed, Removal{id, s.Revision})
	}
	s.revoke(machineCredentialID(id))
	for chunkserver, machine := range s.Chunkservers {
		switch {
		case machine != id:
		case heir == "":
			delete(s.Chunkservers, chunkserver)
		default:
			s.Chunkservers[chunkserver] = heir
		}
	}
	rs.c.put(x, s)
	x.Delete(machineTable, id)
	x.Apply(func() { delete(rs.c.mu.machines, id) })
	return nil
}

// step completes the removals that are due. It also deletes the records of removed machines that a restore has brought
// back.
func (rs *Removals) step(ctx context.Context) error {
	c := rs.c
	now := rs.c.o.Now()
	for _, m := range c.Machines() {
		stopping := rs.Stopping(m)
		if stopping && rs.since[m.ID].IsZero() {
			rs.since[m.ID] = now
		}
		if due := stopping && (now.Sub(rs.since[m.ID]) >= leaveTime || rs.silent(m)); !due && !c.State().HasRemoved(m.ID) {
			continue
		}
		if err := rs.finish(ctx, m); err != nil {
			return err
		}
		delete(rs.since, m.ID)
	}
	return nil
}

package auth

import (
	"context"
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// removedMax bounds the removals in the State.
	removedMax = 10_000
	// leaveTime is the time that a machine's daemons have to learn of its removal and hand over their leaders and
	// hosts.
	leaveTime = 3 * time.Second
)

// Removals removes machines in two steps. First their daemons are told to stop, so that hosts notice no pause. After
// leaveTime the certificate is revoked, whether or not the daemons have stopped.
type Removals struct {
	c *Credentials
	// since records when this term first saw that a machine is leaving. Only Run uses it.
	since map[string]time.Time
}

// RemoveMachine starts removing the machine with the given name or id. check can veto the removal.
func (rs *Removals) RemoveMachine(ctx context.Context, name string, check func(*Machine) error) error {
	c := rs.c
	return c.update(ctx, func(x *metastore.Tx) error {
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
		if c.Followers.Complete() && len(c.Followers.Daemons(m.ID)) == 0 {
			return rs.revoke(x, m.ID)
		}
		leaving := *m
		leaving.Leaving = true
		c.putMachine(x, &leaving)
		return nil
	})
}

// revoke revokes a machine's certificates and deletes its record.
func (rs *Removals) revoke(x *metastore.Tx, id string) error {
	s := rs.c.State().next(rs.c.o.Now())
	if len(s.Removed) >= removedMax {
		return apierr.New(apierr.Exhausted, "%d machines were removed under this certificate authority, which is the limit: "+
			"replace the authority (ashlar cluster rotate-ca)", removedMax)
	}
	if !s.HasRemoved(id) {
		s.Removed = append(s.Removed, Removal{id, s.Revision})
	}
	maps.DeleteFunc(s.Chunkservers, func(_ uint64, machine string) bool { return machine == id })
	rs.c.put(x, s)
	x.Delete(machineTable, id)
	x.Apply(func() { delete(rs.c.mu.machines, id) })
	return nil
}

// step completes the removals that are due. It also deletes the records of removed machines that a restore has brought
// back.
func (rs *Removals) step(ctx context.Context) error {
	c, now := rs.c, rs.c.o.Now()
	for _, m := range c.Machines() {
		if m.Leaving && rs.since[m.ID].IsZero() {
			rs.since[m.ID] = now
		}
		if due := m.Leaving && now.Sub(rs.since[m.ID]) >= leaveTime; !due && !c.State().HasRemoved(m.ID) {
			continue
		}
		if err := c.update(ctx, func(x *metastore.Tx) error { return rs.revoke(x, m.ID) }); err != nil {
			return err
		}
		delete(rs.since, m.ID)
		c.o.Log.Info("machine removed", zap.String("machine", m.Name), zap.String("id", m.ID))
	}
	return nil
}

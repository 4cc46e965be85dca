package auth

import (
	"context"
	"maps"
	"slices"
	"sync"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Restored metadata lacks the revocations since its backup, and so may the machine that restores it. Every system disk and data
// disk therefore keeps State.Revoked, and returns it after a restore.
//
// Invariants:
//
//  1. The transaction that revokes a token, a password or a machine adds its id to State.Revoked. No id becomes valid again,
//     so lists are merged without any order, and a disk may return at any later time.
//  2. After a restore, a disk's list is replaced only when it has been merged.
//  3. A list revokes only what a restore has brought back (Restored.Inherited), also if a user's token has had another id since
//     (User.Retired). It never revokes the machine that restored the metadata, or a member of etcd, so root on that machine keeps
//     its access.
//  4. Inherited tokens and passwords are refused until a majority of each copyset has been heard. That includes a disk that
//     was running at the time of any revocation at which a copyset had a quorum. Newer credentials work immediately.
//  5. A report never waits for etcd, because heartbeats carry it.

// revokedMax bounds State.Revoked. The oldest ids are dropped.
const revokedMax = 4096

// errUnconfirmed is temporary, so that clients retry during the seconds that a restore usually needs.
var errUnconfirmed = status.Error(codes.Unavailable, "the metadata was restored, and earlier tokens and passwords wait until the disks have "+
	"confirmed that they were not revoked: start or join the missing machines, or run ashlar status as root on a metaserver's machine")

// Revocations merges the lists of revoked credentials that daemons report.
type Revocations struct {
	c *Credentials

	mu sync.Mutex
	// heard has the Keepers whose lists were merged in this term.
	heard map[Keeper]bool
	// pending has the lists that are still to be merged.
	pending map[Keeper][]uint64
}

// Keeper is a daemon that keeps a list: a chunkserver on its data disk, or any daemon on the system disk of its machine.
type Keeper struct {
	Chunkserver layout.ChunkserverID
	Machine     string
}

// RevocationsReport describes the list of a Keeper. It has the ids only on request.
type RevocationsReport struct {
	Sum    uint64
	HasIDs bool
	IDs    []uint64
}

func machineCredentialID(machine string) uint64 { return credentialID([]byte(machine)) }

// revoke adds ids to the list of a State that is not stored yet.
func (s *State) revoke(ids ...uint64) {
	s.Revoked = slices.Concat(s.Revoked, without(ids, s.Revoked))
	s.Revoked = s.Revoked[max(len(s.Revoked)-revokedMax, 0):]
}

// without returns the ids that are not among others, each once.
func without(ids, others []uint64) (out []uint64) {
	seen := map[uint64]bool{}
	for _, id := range others {
		seen[id] = true
	}
	for _, id := range ids {
		if !seen[id] {
			out = append(out, id)
		}
		seen[id] = true
	}
	return out
}

// lastRestore returns the record of the last restore at any age, or nil.
func (c *Credentials) lastRestore() *Restored {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.Users.mu.restored
}

// Differs reports whether a daemon keeps another list than the State's. report is nil for the previous release, which
// keeps none.
func (rs *Revocations) Differs(report *RevocationsReport) bool {
	return report != nil && report.Sum != trust.ReportRevocations(rs.c.State().Revoked, false).GetSum()
}

// Hear takes the list in a report, and leaves it to the next step. wanted means that the daemon has to send its list. It must not
// get another one until heard is true.
func (rs *Revocations) Hear(from Keeper, report *RevocationsReport) (wanted, heard bool) {
	if rs.c.lastRestore() == nil {
		return false, true
	}
	differs := rs.Differs(report)

	rs.mu.Lock()
	defer rs.mu.Unlock()
	_, pending := rs.pending[from]
	switch {
	case rs.heard[from] || pending:
	case !differs:
		rs.heard[from] = true
	case report.HasIDs:
		rs.pending[from] = slices.Clone(report.IDs[max(len(report.IDs)-revokedMax, 0):])
	default:
		return true, false
	}
	return false, rs.heard[from]
}

// mergePending merges the lists that Hear has taken.
func (rs *Revocations) mergePending(ctx context.Context) error {
	rs.mu.Lock()
	pending := maps.Clone(rs.pending)
	rs.mu.Unlock()

	for from, ids := range pending {
		if err := rs.merge(ctx, ids); err != nil {
			return err
		}
		rs.mu.Lock()
		rs.heard[from] = true
		delete(rs.pending, from)
		rs.mu.Unlock()
	}
	return nil
}

func (rs *Revocations) hasHeard(k Keeper) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.heard[k]
}

// merge revokes the inherited credentials among ids, and keeps the other ids for the restore of another backup.
func (rs *Revocations) merge(ctx context.Context, ids []uint64) error {
	c := rs.c
	restored := c.lastRestore()
	if restored == nil {
		return nil
	}
	ids = without(ids[max(len(ids)-revokedMax, 0):], rs.indispensable(restored))
	revoked := map[uint64]bool{}
	for _, id := range ids {
		revoked[id] = restored.inherits(id)
	}

	for _, u := range c.Users.List() {
		if !u.tokenRevokedBy(revoked) && !u.passwordRevokedBy(revoked) {
			continue
		}
		if err := c.update(ctx, func(x *metastore.Tx) error { rs.revokeUser(x, u.Name, revoked); return nil }); err != nil {
			return err
		}
	}

	for _, m := range c.Machines() {
		if !revoked[machineCredentialID(m.ID)] {
			continue
		}
		if err := c.update(ctx, func(x *metastore.Tx) error { return c.Removals.revoke(x, m.ID, "") }); err != nil {
			return err
		}
		c.o.Log.Warn("a disk shows that a restored machine had been removed or replaced: removing it again", zap.String("machine", m.Name))
	}

	return c.update(ctx, func(x *metastore.Tx) error {
		s := c.State().next(c.o.Now())
		news := without(ids, s.Revoked)
		news = news[max(len(s.Revoked)+len(news)-revokedMax, 0):] // no daemon can displace the ids of the State
		if len(news) > 0 {
			s.revoke(news...)
			c.put(x, s)
		}
		return nil
	})
}

// indispensable returns the ids of the machines that a lost history may have removed, but on which the cluster now runs.
func (rs *Revocations) indispensable(restored *Restored) (ids []uint64) {
	o := rs.c.o
	for _, m := range rs.c.Machines() {
		if m.ID == restored.Machine || o.HasEtcd(m.ID) || o.Needed(m.ID) {
			ids = append(ids, machineCredentialID(m.ID))
		}
	}
	return ids
}

// tokenRevokedBy reports whether a list revokes the user's token. revoked maps each of its ids to whether it is inherited.
func (u *User) tokenRevokedBy(revoked map[uint64]bool) bool {
	return revoked[u.tokenID()] || slices.ContainsFunc(u.Retired, func(r RetiredID) bool {
		_, listed := revoked[r.ID]
		_, marked := revoked[r.Mark]
		return listed && !marked
	})
}

func (u *User) passwordRevokedBy(revoked map[uint64]bool) bool {
	return u.password != nil && revoked[u.password.ID]
}

// revokeUser removes a user whose token is revoked, or else a revoked password.
func (rs *Revocations) revokeUser(x *metastore.Tx, name string, revoked map[uint64]bool) {
	us := rs.c.Users
	old := us.Named(name)
	outcome := *rs.c.lastRestore()
	switch {
	case old == nil:
		return
	case old.tokenRevokedBy(revoked):
		us.ends(x, old)
		us.replace(x, old, nil)
		outcome.Kept = slices.DeleteFunc(slices.Clone(outcome.Kept), func(kept string) bool { return kept == name })
		outcome.Removed = withName(outcome.Removed, name)
	case old.passwordRevokedBy(revoked):
		next := *old
		next.Unsealed, next.password, next.SignIns = nil, nil, nil
		us.replace(x, old, &next)
		outcome.PasswordsRemoved = withName(outcome.PasswordsRemoved, name)
	default:
		return
	}
	us.putRestored(x, &outcome)
	x.Apply(func() {
		rs.c.o.Log.Warn("a disk shows that the token or password of a restored user had been revoked: revoking it again", zap.String("user", name))
	})
}

// withName returns a sorted copy of names that has name.
func withName(names []string, name string) []string {
	return slices.Compact(slices.Sorted(slices.Values(append(slices.Clip(names), name))))
}

// step merges the reported lists, and ends the wait of the inherited tokens and passwords once enough disks have been heard.
func (rs *Revocations) step(ctx context.Context) error {
	c := rs.c
	if c.o.NeededKnown == nil || c.o.NeededKnown() { // for invariant 3
		if err := rs.mergePending(ctx); err != nil {
			return err
		}
	}

	if r := c.lastRestore(); r == nil || !r.Unconfirmed {
		return nil
	}
	heard := func(id layout.ChunkserverID) bool { return rs.hasHeard(Keeper{Chunkserver: id}) }
	if !c.o.HasMajorities(heard) {
		return nil
	}
	return c.update(ctx, func(x *metastore.Tx) error {
		confirmed := *c.lastRestore()
		confirmed.Unconfirmed = false
		c.Users.putRestored(x, &confirmed)
		return nil
	})
}

// suspends reports whether a token or password has to wait for the disks. r may be nil.
func (r *Restored) suspends(id uint64) bool { return r.inherits(id) && r.Unconfirmed }

// inherits reports whether the restore has brought an id back. r may be nil.
func (r *Restored) inherits(id uint64) bool {
	if r == nil {
		return false
	}
	_, inherited := slices.BinarySearch(r.Inherited, id)
	return inherited
}

// credentialIDs returns the sorted ids of all tokens, passwords and machines.
func (c *Credentials) credentialIDs() (ids []uint64) {
	for _, u := range c.Users.List() {
		ids = append(ids, u.ids()...)
	}
	for _, m := range c.Machines() {
		ids = append(ids, machineCredentialID(m.ID))
	}
	slices.Sort(ids)
	return ids
}

package auth

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// usersPerBatch is the number of users that one transaction changes. Each has two records.
	usersPerBatch = metastore.BatchMax/2 - 2
	// restoredShown is how long the outcome of a restore is reported.
	restoredShown = 7 * 24 * time.Hour
)

// ValidIDs has an id for each valid user token and password. Unlike a revocation list, it stays small and covers a
// backup of any age. The ids of users that a restore has lost are kept, because a newer backup may be restored next. It
// is immutable.
type ValidIDs struct {
	IDs []uint64 `json:"ids"`
}

// credentialID derives the id of a token from its hash, or the id of a password from its salt.
func credentialID(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

// ids returns the ids of the user's token and password. u may be nil.
func (u *User) ids() []uint64 {
	switch {
	case u == nil:
		return nil
	case u.password == nil:
		return []uint64{u.tokenID()}
	}
	return []uint64{u.tokenID(), u.password.ID}
}

func (u *User) tokenID() uint64 { return credentialID([]byte(u.Token + u.Narrowed)) }

// with returns a copy of v without the revoked ids and with the valid ones. v may be nil.
func (v *ValidIDs) with(valid, revoked []uint64) *ValidIDs {
	var ids []uint64
	if v != nil {
		ids = slices.DeleteFunc(slices.Clone(v.IDs), func(id uint64) bool { return slices.Contains(revoked, id) })
	}
	ids = append(ids, valid...)
	slices.Sort(ids)
	return &ValidIDs{slices.Compact(ids)}
}

// revoked reports whether a token or password is known to be revoked. v may be nil.
func (v *ValidIDs) revoked(id uint64) bool { return v != nil && !slices.Contains(v.IDs, id) }

// Restored is what a restore did with the users in the backup. See metav1.RestoredUsers for the lists.
type Restored struct {
	TimeUnixMs       int64    `json:"time_unix_ms"`
	Kept             []string `json:"kept,omitempty"`
	Removed          []string `json:"removed,omitempty"`
	PasswordsRemoved []string `json:"passwords_removed,omitempty"`
	// Inherited has the sorted ids of the tokens, passwords and machines in the restored metadata. Unconfirmed is set until
	// enough disks have reported which of them were revoked.
	Inherited   []uint64 `json:"inherited,omitempty"`
	Unconfirmed bool     `json:"unconfirmed,omitempty"`
	// Machine is the id of the machine whose metaserver has restored the metadata, or empty.
	Machine string `json:"machine,omitempty"`
}

// Restored returns the outcome of a restore within the last week, or nil. The caller must not modify it.
func (us *Users) Restored() *Restored {
	us.mu.RLock()
	defer us.mu.RUnlock()
	if r := us.mu.restored; r != nil && us.c.o.Now().Sub(time.UnixMilli(r.TimeUnixMs)).Abs() < restoredShown {
		return r
	}
	return nil
}

// Start prepares the credentials for a term, before any call is served. kept is the State on this machine's disk, or
// the zero value if there is none. restored is true if the metadata is known to be older than the cluster; a newer kept
// implies the same.
//
// The State is stored last, so the next term repeats an interrupted Start.
func (c *Credentials) Start(ctx context.Context, kept *State, restored bool) error {
	var valid *ValidIDs
	if kept.Revision > c.State().Revision {
		restored = true
		valid = kept.Valid
	}
	if restored && c.State().Access != AccessOpen {
		if err := c.Users.reconcile(ctx, valid); err != nil {
			return err
		}
	}
	if err := c.adoptDiskKey(ctx, kept); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{
		func(ctx context.Context) error { return c.catchUp(ctx, kept) }, c.Users.sealPasswords, c.Users.track, c.grantGrace,
		c.replaceExposedDiskKey, c.publishDiskKey,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	// This machine's list is about to be replaced, and may be from another history than its revision suggests.
	// It is merged by itself, because the marks in the State would hide what it says about a retired id.
	if err := c.Revocations.merge(ctx, kept.Revoked); err != nil {
		return err
	}
	return c.Revocations.merge(ctx, c.State().Revoked)
}

// reconcile revokes all invitations, sign-ins and former tokens of restored metadata, and the tokens and passwords that are not in valid.
func (us *Users) reconcile(ctx context.Context, valid *ValidIDs) error {
	r := us.outcome(valid)
	err := us.c.update(ctx, func(x *metastore.Tx) error {
		us.c.uninvite(x)
		us.putRestored(x, r)
		return nil
	})
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(us.List(), usersPerBatch) {
		err := us.c.update(ctx, func(x *metastore.Tx) error {
			for _, old := range batch {
				us.store(x, old, old.reconciled(valid))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	us.c.o.Log.Warn("the metadata was restored: all sign-ins and machine tokens are revoked", zap.Strings("users that are back", r.Kept),
		zap.Strings("users removed again", r.Removed), zap.Strings("passwords removed", r.PasswordsRemoved))
	return nil
}

func (us *Users) putRestored(x *metastore.Tx, r *Restored) {
	x.Put(restoredTable, restoredKey, r)
	x.Apply(func() { us.mu.restored = r })
}

// reconciled returns a restored user without sign-ins, former tokens and a revoked password, or nil if the token is revoked.
func (u *User) reconciled(valid *ValidIDs) *User {
	if valid.revoked(u.tokenID()) {
		return nil
	}
	next := *u
	next.SignIns, next.Former = nil, nil
	if u.password != nil && valid.revoked(u.password.ID) {
		next.Unsealed, next.password = nil, nil
	}
	return &next
}

// outcome returns what reconcile will have done. One restore can be noticed in several terms, so the removals of a
// recent outcome stay listed while they apply.
func (us *Users) outcome(valid *ValidIDs) *Restored {
	r := &Restored{TimeUnixMs: us.c.o.Now().UnixMilli(), Inherited: us.c.credentialIDs(), Machine: us.c.o.Local()}
	r.Unconfirmed = !us.c.o.HasMajorities(func(layout.ChunkserverID) bool { return false })
	if last := us.Restored(); last != nil {
		r.Removed = slices.DeleteFunc(slices.Clone(last.Removed), func(name string) bool { return us.Named(name) != nil })
		r.PasswordsRemoved = slices.DeleteFunc(slices.Clone(last.PasswordsRemoved), func(name string) bool {
			u := us.Named(name)
			return u == nil || u.password != nil
		})
	}
	for _, old := range us.List() {
		u := old.reconciled(valid)
		if u == nil {
			r.Removed = append(r.Removed, old.Name)
			continue
		}
		r.Kept = append(r.Kept, u.Name)
		if u.password != old.password {
			r.PasswordsRemoved = append(r.PasswordsRemoved, u.Name)
		}
	}
	return r
}

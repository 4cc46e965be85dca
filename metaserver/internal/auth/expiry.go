package auth

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// An expiry is stored when it happens, so that no clock that goes back brings a token back.

// expired reports whether the user's token has expired, at a time in Unix milliseconds or at any earlier one.
func (u *User) expired(now int64) bool {
	return u.Expired || u.ExpiresUnixMs != 0 && u.ExpiresUnixMs < now
}

// withExpiries returns the user's record with what has expired at a time, or nil if it has that already.
func (u *User) withExpiries(now int64) *User {
	ended := func(s SignIn) bool { return s.ExpiresUnixMs < now }
	if u.expired(now) == u.Expired && !slices.ContainsFunc(u.SignIns, ended) {
		return nil
	}
	next := *u
	next.Expired = u.expired(now)
	next.SignIns = slices.DeleteFunc(slices.Clone(u.SignIns), ended)
	return &next
}

// storeExpiries marks the user and machine tokens that have expired, and deletes such sign-ins.
func (c *Credentials) storeExpiries(ctx context.Context) error {
	// Machines that are off count too. After a power failure, the first one to start may be the one with a wrong clock.
	ahead, known := c.Followers.Clocks().reachedBy(len(c.Machines())/2 + 1)
	if !c.Followers.Complete() || !known {
		return nil
	}

	now := c.o.Now().Add(ahead).UnixMilli()
	return c.update(ctx, func(x *metastore.Tx) error {
		// The next step continues where the transaction is full.
		for _, old := range c.Users.mu.users {
			if next := old.withExpiries(now); next != nil && x.Len() < metastore.BatchMax {
				c.Users.store(x, old, next)
			}
		}
		for key, old := range c.mu.invitations {
			if !old.Expired && old.ExpiresUnixMs < now && x.Len() < metastore.BatchMax {
				next := *old
				next.Expired = true
				x.Put(invitationTable, key, &next)
				x.Apply(func() { c.mu.invitations[key] = &next })
			}
		}
		return nil
	})
}

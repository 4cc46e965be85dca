package auth

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// An expiry is stored when it happens, so that no clock that goes back brings a token back.

const (
	// tokenEndsSoon is how long before its expiry a token raises an alarm, but at most for the last third of its life.
	tokenEndsSoon = 14 * 24 * time.Hour
	// tokenEndedShown is how long an expired token raises one, with the same bound.
	tokenEndedShown = 7 * 24 * time.Hour
)

// life returns the lifetime that the user's token was last given, or 0 if it never expires.
func (u *User) life() time.Duration {
	if u.ExpiresUnixMs == 0 {
		return 0
	}
	return time.Duration(u.ExpiresUnixMs-cmp.Or(u.RenewedUnixMs, u.CreatedUnixMs)) * time.Millisecond
}

// renewal says how an expired user gets access again.
func renewal(u *User) string {
	return "an admin, or root on a metaserver's machine, can renew it with ashlar user set " + u.Name + " --expires 90d"
}

// Problems returns the alarms about tokens that expire soon, or have expired recently.
func (us *Users) Problems() (out []alarm.Alarm) {
	now := us.c.majorityTime()
	for _, u := range us.List() {
		ends := time.UnixMilli(u.ExpiresUnixMs)
		switch left := ends.Sub(now); {
		case u.ExpiresUnixMs == 0 || left < -min(tokenEndedShown, u.life()/3):
		case u.expired(now.UnixMilli()):
			out = append(out, alarm.TokenEnded.Raise(alarm.With{"user": u.Name, "time": action.Time(ends, action.Date)}))
		case left < min(tokenEndsSoon, u.life()/3):
			out = append(out, alarm.TokenEnds.Raise(alarm.With{"user": u.Name, "time": action.Time(ends, action.Date)}))
		}
	}
	return out
}

// NextExpiry returns when the next user expires, in Unix milliseconds, or 0 if none will.
func (us *Users) NextExpiry() (next int64) {
	now := us.c.majorityTime().UnixMilli()
	for _, u := range us.List() {
		if u.ExpiresUnixMs != 0 && !u.expired(now) && (next == 0 || u.ExpiresUnixMs < next) {
			next = u.ExpiresUnixMs
		}
	}
	return next
}

// expired reports whether the user's token has expired, at a time in Unix milliseconds or at any earlier one.
func (u *User) expired(now int64) bool {
	return u.Expired || u.ExpiresUnixMs != 0 && u.ExpiresUnixMs < now
}

// withExpiries returns the user's record with what has expired at a time, or nil if it has that already.
func (u *User) withExpiries(now int64) *User {
	ended := func(s SignIn) bool { return s.ExpiresUnixMs < now }
	former := u.formerAt(now)
	if u.expired(now) == u.Expired && !slices.ContainsFunc(u.SignIns, ended) && len(former) == len(u.Former) {
		return nil
	}
	next := *u
	next.Expired, next.Former = u.expired(now), former
	next.SignIns = slices.DeleteFunc(slices.Clone(u.SignIns), ended)
	return &next
}

// storeExpiries marks the user and machine tokens that have expired, and deletes such sign-ins and former tokens.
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

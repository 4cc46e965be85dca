package auth

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A metadata backup has a token with the rights of that time. A change that takes rights away therefore revokes the token's
// id and gives it a new one (User.Narrowed), and a restore treats the older record like that of a replaced token. A former
// token has no valid id: its overlap ends with any restore.
//
// A restored token waits for the disks by its id, so no id changes until the restore is confirmed; see invariant 4 in
// revocations.go. A disk that returns later finds the user by the earlier id (User.Retired).

// formerMax bounds the former tokens of a user.
const formerMax = 8

// FormerToken is a token that was replaced with an overlap. It never outlives the user's own token.
type FormerToken struct {
	// Token is the SHA-256 of the token (trust.SecretSum).
	Token         string `json:"token"`
	ExpiresUnixMs int64  `json:"expires_unix_ms"`
}

// RetiredID is the id of a restored token that has since been rotated or has lost rights. That change has revoked it, together with
// the random id Mark. A list that has ID without Mark therefore reports another revocation: one that the restore has lost.
type RetiredID struct {
	ID   uint64 `json:"id"`
	Mark uint64 `json:"mark"`
}

// retired returns the Retired of a user whose token id is about to change.
func (us *Users) retired(old *User) []RetiredID {
	if !us.c.lastRestore().inherits(old.tokenID()) {
		return old.Retired
	}
	return append(slices.Clip(old.Retired), RetiredID{ID: old.tokenID(), Mark: credentialID([]byte(trust.NewSecret()))})
}

// marks returns the marks of the retired ids. u may be nil.
func (u *User) marks() (ids []uint64) {
	if u == nil {
		return nil
	}
	for _, r := range u.Retired {
		ids = append(ids, r.Mark)
	}
	return ids
}

// formerAt returns a copy of the former tokens that are valid at a time in Unix milliseconds.
func (u *User) formerAt(now int64) []FormerToken {
	return slices.DeleteFunc(slices.Clone(u.Former), func(f FormerToken) bool { return f.ExpiresUnixMs < now })
}

// OverlapEnd returns when the last former token expires, in Unix milliseconds, or 0 if there is none.
func (u *User) OverlapEnd() (end int64) {
	for _, f := range u.Former {
		end = max(end, f.ExpiresUnixMs)
	}
	return end
}

// renew lets u, which must be a copy, expire after life, or never if that is 0.
func (u *User) renew(now time.Time, life time.Duration) {
	u.Expired, u.ExpiresUnixMs, u.RenewedUnixMs = false, 0, now.UnixMilli()
	u.Former = u.formerAt(now.UnixMilli())
	if life == 0 {
		return
	}
	u.ExpiresUnixMs = now.Add(life).UnixMilli()
	for i := range u.Former {
		u.Former[i].ExpiresUnixMs = min(u.Former[i].ExpiresUnixMs, u.ExpiresUnixMs)
	}
}

// narrows reports whether u has a lower role or an earlier expiry than old.
func (u *User) narrows(old *User) bool {
	rank, _ := trust.ParseRank(u.Rank) // an unknown role has no rights
	before, _ := trust.ParseRank(old.Rank)
	return rank < before || u.ExpiresUnixMs != 0 && (old.ExpiresUnixMs == 0 || u.ExpiresUnixMs < old.ExpiresUnixMs)
}

// checkNewID returns an error if the token of u cannot get another id now. what is the change that needs one.
func (us *Users) checkNewID(u *User, what string) error {
	const otherwise = "or issue a new token, which revokes the old one and the password (ashlar user create %s --role ROLE --replace)"
	switch {
	case us.c.o.Level < level.TokenChanges:
		return apierr.New(apierr.Precondition, "%s is possible only after the upgrade: first run ashlar cluster upgrade finish, "+otherwise, what, u.Name)
	case us.c.lastRestore().suspends(u.tokenID()):
		return apierr.New(apierr.Precondition, "%s is possible only when the disks have confirmed that the restored token was not revoked: "+
			"start or join the missing machines, "+otherwise, what, u.Name)
	}
	return nil
}

// UserChange describes a change of a user. What is nil stays as it is.
type UserChange struct {
	Rank *trust.Rank
	// Life is the time from now until the user expires. 0 means never.
	Life  *time.Duration
	Quota *uint64
	// EndOverlap revokes the former tokens.
	EndOverlap bool
}

// errUnchanged aborts a change that would leave the user as it is.
var errUnchanged = errors.New("the user is unchanged")

// Set changes a user, who keeps the token, the password and the sign-ins.
func (us *Users) Set(ctx context.Context, name string, q UserChange) (changed bool, err error) {
	err = us.c.update(ctx, func(x *metastore.Tx) error {
		old := us.Named(name)
		if old == nil {
			return errNoUser(name)
		}
		u, err := us.changed(old, q)
		if err != nil {
			return err
		}
		if u.Rank == old.Rank && u.Quota == old.Quota && u.ExpiresUnixMs == old.ExpiresUnixMs && slices.Equal(u.Former, old.Former) {
			return errUnchanged
		}
		if u.narrows(old) {
			if err := us.checkNewID(old, "a lower role or an earlier expiry"); err != nil {
				return err
			}
			u.Narrowed, u.Retired = trust.SecretSum(trust.NewSecret()), us.retired(old)
		}
		if u.narrows(old) || q.EndOverlap && len(old.Former) > 0 {
			us.ends(x, old)
		}
		us.replace(x, old, u)
		return nil
	})
	if errors.Is(err, errUnchanged) {
		return false, nil
	}
	return err == nil, err
}

// changed returns a copy of old with the changes of q.
func (us *Users) changed(old *User, q UserChange) (*User, error) {
	u := *old
	if q.Quota != nil {
		if u.Quota = *q.Quota; u.Quota != 0 && u.Prefix == "" {
			return nil, apierr.New(apierr.Precondition, "user %s has no prefix, to whose volumes a quota would apply: "+
				"issue a limited token (ashlar user create %[1]s --role operator --prefix PREFIX --quota SIZE --replace)", u.Name)
		}
	}
	if q.Life != nil {
		u.renew(us.c.majorityTime(), *q.Life)
	}
	if q.EndOverlap {
		u.Former = nil
	}
	if q.Rank == nil {
		return &u, nil
	}
	u.Rank = q.Rank.String()
	return &u, us.checkLimits(UserSpec{Rank: *q.Rank}, old, &u)
}

// Rotate gives a user a new token. The present one stays valid for the overlap, and earlier ones for the rest of theirs. life is as
// in UserChange; nil means the lifetime of the present token. The user keeps the password, and the sign-ins that were made with it.
func (us *Users) Rotate(ctx context.Context, name string, overlap time.Duration, life *time.Duration) (token string, u *User, err error) {
	return us.put(ctx, name, func(old *User, _ int) (*User, error) {
		if old == nil {
			return nil, errNoUser(name)
		}
		if err := us.checkNewID(old, "an overlap"); err != nil {
			return nil, err
		}
		now := us.c.majorityTime()
		u := *old
		u.Retired = us.retired(old)
		u.SignIns = slices.DeleteFunc(slices.Clone(u.SignIns), func(s SignIn) bool { return s.ByToken })
		u.Former = u.formerAt(now.UnixMilli())
		if overlap > 0 && !old.expired(now.UnixMilli()) {
			ends := now.Add(overlap).UnixMilli()
			if old.ExpiresUnixMs != 0 {
				ends = min(ends, old.ExpiresUnixMs)
			}
			u.Former = append(u.Former, FormerToken{Token: old.Token, ExpiresUnixMs: ends})
		}
		if len(u.Former) > formerMax {
			return nil, apierr.New(apierr.Exhausted, "user %s has %d former tokens that are still valid, which is the limit: "+
				"revoke them (ashlar user set %[1]s --end-overlap)", name, formerMax)
		}
		if life == nil {
			life = new(old.life())
		}
		u.renew(now, *life)
		return &u, nil
	})
}

func errNoUser(name string) error {
	return apierr.New(apierr.NotFound, "there is no user %q: see ashlar user list", name)
}

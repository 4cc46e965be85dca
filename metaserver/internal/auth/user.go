package auth

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// usersMax bounds the users.
const usersMax = 1000

// User is the record of a user.
type User struct {
	Name string `json:"name"`
	// Rank is the name of a trust.Rank.
	Rank string `json:"rank"`
	// Prefix, unless it is empty, limits the user to the volumes whose names begin with it. It never changes for a token.
	// Quota, unless it is 0, limits their total size, in bytes.
	Prefix string `json:"prefix,omitempty"`
	Quota  uint64 `json:"quota,omitempty"`
	// Token is the SHA-256 of the user's token (trust.SecretSum).
	Token         string `json:"token"`
	CreatedUnixMs int64  `json:"created_unix_ms"`
	// ExpiresUnixMs is when the token expires, or 0 for never.
	ExpiresUnixMs int64 `json:"expires_unix_ms,omitempty"`
	// Expired is set once that time has passed, and outlasts a clock that goes back.
	Expired bool `json:"expired,omitempty"`
	// RenewedUnixMs is when ExpiresUnixMs was last set, or 0 if that was at the creation.
	RenewedUnixMs int64 `json:"renewed_unix_ms,omitempty"`
	// Narrowed is a random text that changes whenever the token loses rights; see user_change.go. It, Former and Retired are set
	// from level.TokenChanges on.
	Narrowed string `json:"narrowed,omitempty"`
	// Former are the replaced tokens whose overlap has not ended.
	Former []FormerToken `json:"former,omitempty"`
	// Retired has the user's earlier token ids that a restore had brought back.
	Retired []RetiredID `json:"retired,omitempty"`
	// Unsealed is the password hash in an old record; see stored_old.go.
	Unsealed *PasswordHash `json:"password,omitempty"`
	SignIns  []SignIn      `json:"sign_ins,omitempty"`

	// password is nil for a user without one. Replacing the user revokes the password and the other sign-ins.
	password *userPassword
}

// Users manages the cluster's users.
type Users struct {
	c     *Credentials
	guard passwordGuard

	mu struct {
		*sync.RWMutex // the Writer's
		users         map[string]*User
		restored      *Restored // nil: none
	}
}

// UserSpec describes a user to create.
type UserSpec struct {
	Name string
	Rank trust.Rank
	// Life is how long the token is valid. 0 means forever.
	Life time.Duration
	// Replace allows replacing an existing user. That user's prefix and quota are kept unless new ones are given, so that
	// renewing a token never widens it.
	Replace bool
	// Prefix and Quota are as in User.
	Prefix string
	Quota  uint64
	// Volumes are the names that begin with Prefix, also in the trash. Existing allows them, and another user with that prefix.
	Volumes  []string
	Existing bool
	// CallerToken is the token of the call. If it is a sign-in of the replaced user, that stays valid, so that a lost
	// response cannot lock the user out.
	CallerToken string
}

// Create adds a user and returns their token.
func (us *Users) Create(ctx context.Context, q UserSpec) (token string, u *User, err error) {
	return us.put(ctx, q.Name, func(old *User, n int) (*User, error) { return us.plan(q, old, n) })
}

// plan returns the record of a new user, without a token. old is the user with the same name or nil, and n the number of
// users.
func (us *Users) plan(q UserSpec, old *User, n int) (*User, error) {
	switch err := trust.CheckName(q.Name); {
	case err != nil:
		return nil, apierr.New(apierr.Invalid, "%v", err)
	case len(us.c.State().Authorities) == 0:
		return nil, errOpen
	case old != nil && !q.Replace:
		return nil, apierr.New(apierr.Exists, "user %q already exists: if the token is lost or has expired, %s",
			q.Name, action.ReplaceUser.Say("add --replace, which revokes the old token"))
	case old == nil && n >= usersMax:
		return nil, apierr.New(apierr.Exhausted, "there are %d users, which is the limit: remove some (ashlar user remove)", n)
	}
	u := &User{Name: q.Name, Rank: q.Rank.String(), CreatedUnixMs: us.c.majorityTime().UnixMilli(), Prefix: q.Prefix, Quota: q.Quota}
	if old != nil {
		u.Prefix, u.Quota = cmp.Or(u.Prefix, old.Prefix), cmp.Or(u.Quota, old.Quota)
		u.SignIns = slices.DeleteFunc(slices.Clone(old.SignIns), func(s SignIn) bool { return s.Token != trust.SecretSum(q.CallerToken) })
	}
	if q.Life > 0 {
		u.ExpiresUnixMs = us.c.majorityTime().Add(q.Life).UnixMilli()
	}
	return u, us.checkLimits(q, old, u)
}

// checkLimits checks the prefix and the quota of u, which q makes of old. old may be nil.
func (us *Users) checkLimits(q UserSpec, old, u *User) error {
	switch {
	case u.Prefix == "" && u.Quota != 0:
		return apierr.New(apierr.Invalid, "a quota applies to the volumes with the user's prefix: add --prefix")
	case u.Prefix == "":
		return nil
	case q.Rank == trust.Admin && q.Prefix == "":
		return apierr.New(apierr.Precondition, "user %s is limited to the prefix %q, and an admin cannot be: "+
			"remove the user first (ashlar user remove %[1]s)", u.Name, u.Prefix)
	case q.Rank == trust.Admin:
		return apierr.New(apierr.Invalid, "an admin cannot be limited to a prefix: use the role operator or viewer")
	}
	return cmp.Or(names.Prefix(u.Prefix), us.checkPrefix(q, old, u))
}

// ReissueToken issues a new token to a user who has just been created, because the first one was lost with the
// response.
func (us *Users) ReissueToken(ctx context.Context, name string) (token string, u *User, err error) {
	return us.put(ctx, name, func(old *User, _ int) (*User, error) {
		if old == nil {
			return nil, errNoUser(name)
		}
		u := *old
		u.Unsealed, u.password = nil, nil
		return &u, nil
	})
}

// put stores the user that f returns, with a new token. f receives the stored user and the number of users.
func (us *Users) put(ctx context.Context, name string, f func(*User, int) (*User, error)) (token string, u *User, err error) {
	token = trust.NewSecret()
	err = us.c.update(ctx, func(x *metastore.Tx) error {
		us.mu.RLock()
		old := us.mu.users[name]
		n := len(us.mu.users)
		us.mu.RUnlock()
		var err error
		if u, err = f(old, n); err != nil {
			return err
		}
		u.Token = trust.SecretSum(token)
		if u.password != nil { // its record names the token
			p := *u.password
			p.Token = u.Token
			u.password = &p
		}
		us.ends(x, old)
		us.replace(x, old, u)
		return nil
	})
	return token, u, err
}

// store replaces the records of a user. old is nil for a new user, u for a removed one.
func (us *Users) store(x *metastore.Tx, old, u *User) {
	if u == nil {
		x.Delete(userTable, old.Name)
		x.Delete(passwordTable, old.Name)
		x.Apply(func() { delete(us.mu.users, old.Name) })
		return
	}
	x.Put(userTable, u.Name, u)
	switch {
	case old != nil && old.password == u.password:
	case u.password == nil:
		x.Delete(passwordTable, u.Name)
	case u.password.Sealed != nil:
		x.Put(passwordTable, u.Name, u.password)
	}
	x.Apply(func() { us.mu.users[u.Name] = u })
}

// replace is store, and records a changed token or password in the State.
func (us *Users) replace(x *metastore.Tx, old, u *User) {
	us.store(x, old, u)
	if revoked, valid := old.ids(), u.ids(); !slices.Equal(revoked, valid) {
		s := us.c.State().next(us.c.o.Now())
		s.Valid = s.Valid.with(valid, revoked)
		s.revoke(without(revoked, valid)...)
		s.revoke(without(u.marks(), old.marks())...) // after their ids, so that a full list drops those first
		us.c.put(x, s)
	}
}

// ends revokes all invitations if u, whose token is being revoked, is an admin. u may be nil.
func (us *Users) ends(x *metastore.Tx, u *User) {
	if u != nil && u.Rank == trust.Admin.String() {
		us.c.uninvite(x)
	}
}

// Authenticate returns the user with the given token and their rank, or an error that explains why it is rejected. The
// caller must not modify the user.
func (us *Users) Authenticate(token string) (*User, trust.Rank, error) {
	const remedy = "root on a metaserver's machine can create a new one with ashlar user create"
	sum := trust.SecretSum(token)
	now := us.c.majorityTime().UnixMilli()
	us.mu.RLock()
	defer us.mu.RUnlock()
	for _, u := range us.mu.users {
		switch {
		case !u.has(sum, now):
		case u.expired(now):
			return nil, trust.NoRank, trust.Unknown("the token of %s expired on %s, and the cluster's clock shows %s (UTC): %s",
				u.Name, date(u.ExpiresUnixMs), date(now), renewal(u))
		case u.Token == sum && us.mu.restored.suspends(u.tokenID()): // sign-ins and former tokens are newer than the restore
			return nil, trust.NoRank, errUnconfirmed
		default:
			rank, err := trust.ParseRank(u.Rank)
			return u, rank, err
		}
	}
	return nil, trust.NoRank, trust.Unknown("unknown token: its user was removed or has a new token, or it is a machine token; %s", remedy)
}

// Remove removes a user and revokes their token.
func (us *Users) Remove(ctx context.Context, name string) error {
	return us.c.update(ctx, func(x *metastore.Tx) error {
		old := us.Named(name)
		if old == nil {
			return errNoUser(name)
		}
		us.ends(x, old)
		us.replace(x, old, nil)
		return nil
	})
}

// List returns all users, sorted by name. The caller must not modify them.
func (us *Users) List() []*User {
	us.mu.RLock()
	defer us.mu.RUnlock()
	out := make([]*User, 0, len(us.mu.users))
	for _, u := range us.mu.users {
		out = append(out, u)
	}
	slices.SortFunc(out, func(a, b *User) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

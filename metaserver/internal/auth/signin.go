package auth

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// signInLife is the lifetime of a sign-in token.
	signInLife = 12 * time.Hour
	// signInsMax bounds the sign-ins of a user. One more revokes the oldest.
	signInsMax = 16
)

// SignIn is a session token that a browser has obtained for a user. It never outlives the user's own token.
type SignIn struct {
	// Token is the SHA-256 of the token (trust.SecretSum).
	Token         string `json:"token"`
	ExpiresUnixMs int64  `json:"expires_unix_ms"`
	// ByToken is true if the user signed in with their own token rather than a password.
	ByToken bool `json:"by_token,omitempty"`
}

// has reports whether sum is the hash of the user's own token, or of an unexpired former token or sign-in token.
func (u *User) has(sum string, now int64) bool {
	return u.Token == sum ||
		slices.ContainsFunc(u.Former, func(f FormerToken) bool { return f.Token == sum && f.ExpiresUnixMs >= now }) ||
		slices.ContainsFunc(u.SignIns, func(s SignIn) bool { return s.Token == sum && s.ExpiresUnixMs >= now })
}

// Named returns the named user, or nil. The caller must not modify it.
func (us *Users) Named(name string) *User {
	us.mu.RLock()
	defer us.mu.RUnlock()
	return us.mu.users[name]
}

// change applies f to a copy of the named user and stores the result.
func (us *Users) change(ctx context.Context, name string, f func(*User) error) error {
	return us.c.update(ctx, func(x *metastore.Tx) error {
		old := us.Named(name)
		if old == nil {
			return errNoUser(name)
		}
		u := *old
		u.SignIns = slices.Clone(u.SignIns)
		if err := f(&u); err != nil {
			return err
		}
		us.replace(x, old, &u)
		return nil
	})
}

// errWrong does not reveal whether the name or the password is wrong.
var errWrong = trust.Unknown("the name or the password is wrong")

// SignInByPassword signs a user in by name and password.
func (us *Users) SignInByPassword(ctx context.Context, name, text string) (string, SignIn, error) {
	if name == "" {
		return "", SignIn{}, errWrong
	}
	user := us.Named(name)
	hash := user.hash()
	switch right, err := us.guard.check(ctx, name, text, hash, us.c.o.Now()); {
	case err != nil:
		return "", SignIn{}, err
	case !right:
		return "", SignIn{}, errWrong
	case us.c.lastRestore().suspends(user.password.ID):
		return "", SignIn{}, errUnconfirmed
	}
	return us.signIn(ctx, name, false, func(u *User) bool { return u.hash() == hash })
}

// SignInByToken signs a user in with their own token. A sign-in token is not accepted, or it could be renewed forever.
// Nor is a former token, whose sign-in would outlast the overlap.
func (us *Users) SignInByToken(ctx context.Context, token string) (string, SignIn, error) {
	user, _, err := us.Authenticate(token)
	if err != nil {
		return "", SignIn{}, err
	}
	if slices.ContainsFunc(user.Former, func(f FormerToken) bool { return f.Token == trust.SecretSum(token) }) {
		return "", SignIn{}, trust.Unknown("this token of %s has been replaced: sign in with the new one, or with the password", user.Name)
	}
	return us.signIn(ctx, user.Name, true, func(u *User) bool { return u.Token == trust.SecretSum(token) })
}

// signIn creates a sign-in token for a user. proven reports whether the credential is still valid for the stored user.
func (us *Users) signIn(ctx context.Context, name string, byToken bool, proven func(*User) bool) (string, SignIn, error) {
	token := trust.NewSecret()
	now := us.c.majorityTime()
	s := SignIn{Token: trust.SecretSum(token), ExpiresUnixMs: now.Add(signInLife).UnixMilli(), ByToken: byToken}
	err := us.change(ctx, name, func(u *User) error {
		switch {
		case !proven(u):
			return errWrong
		case u.expired(now.UnixMilli()):
			return trust.Unknown("the account of %s expired on %s: %s", name, date(u.ExpiresUnixMs), renewal(u))
		}
		u.SignIns = append(slices.DeleteFunc(u.SignIns, func(s SignIn) bool { return s.ExpiresUnixMs < now.UnixMilli() }), s)
		u.SignIns = u.SignIns[max(len(u.SignIns)-signInsMax, 0):]
		return nil
	})
	return token, s, err
}

// errNoSignIn aborts a change that would leave the user as it is.
var errNoSignIn = errors.New("not a sign-in token")

// SignOut revokes the sign-in with the given token. For any other token it stores nothing, not even an audit entry.
func (us *Users) SignOut(ctx context.Context, name, token string) error {
	err := us.change(ctx, name, func(u *User) error {
		i := slices.IndexFunc(u.SignIns, func(s SignIn) bool { return s.Token == trust.SecretSum(token) })
		if i < 0 {
			return errNoSignIn
		}
		u.SignIns = slices.Delete(u.SignIns, i, i+1)
		return nil
	})
	if errors.Is(err, errNoSignIn) {
		return nil
	}
	return err
}

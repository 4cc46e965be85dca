package auth

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// freshSignIn is how long after a sign-in by token a password can be set without further proof.
const freshSignIn = 10 * time.Minute

// userPassword is the password of a user, in a record of its own. It is never changed in place.
type userPassword struct {
	// Token is User.Token. A record with another one is void: the user was replaced or removed.
	Token string `json:"token"`
	// ID identifies the password in ValidIDs.
	ID uint64 `json:"id,string"`
	// Sealed is the sealed JSON of the hash, nil while the hash is in User.Unsealed.
	Sealed []byte `json:"sealed"`
	// Exposed is true if the hash was once stored unsealed.
	Exposed bool `json:"exposed,omitempty"`

	// hash is nil if Sealed cannot be unsealed.
	hash *PasswordHash
}

// hash returns the password hash, or nil if there is no usable one. u may be nil.
func (u *User) hash() *PasswordHash {
	if u == nil || u.password == nil {
		return nil
	}
	return u.password.hash
}

// HasPassword reports whether the user can sign in with a password.
func (u *User) HasPassword() bool { return u.hash() != nil }

// PasswordExposed reports whether old backups and copies may have the unsealed hash of the user's password.
func (u *User) PasswordExposed() bool { return u.HasPassword() && u.password.Exposed }

// loadPasswords gives the loaded users their passwords. If an old record has an unsealed hash, that is the newer one; see
// stored_old.go.
func (us *Users) loadPasswords(ctx context.Context) error {
	for _, u := range us.mu.users {
		if h := u.Unsealed; h != nil {
			u.password = &userPassword{Token: u.Token, ID: credentialID(h.Salt), Exposed: true, hash: h}
		}
	}
	return metastore.LoadAll(ctx, us.c.o.Store, passwordTable, func(name string, p *userPassword) error {
		u := us.mu.users[name]
		if u == nil || u.Token != p.Token || u.password != nil {
			return nil
		}
		u.password = p
		if us.c.o.Sealer == nil {
			return nil
		}
		if text, err := us.c.o.Sealer.Open(p.Sealed, seal.PasswordPlace(name)); err == nil { // Notes reports the others
			return json.Unmarshal([]byte(text), &p.hash)
		}
		return nil
	})
}

// setHash seals h and sets it as the password of u, which must be a copy.
func (us *Users) setHash(u *User, h *PasswordHash, exposed bool) error {
	if us.c.o.Sealer == nil {
		return apierr.New(apierr.Precondition, "this metaserver has no seal key, so it cannot store a password: give it the seal-key-file of the other metaservers")
	}
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	u.password = &userPassword{
		Token: u.Token, ID: credentialID(h.Salt), Sealed: us.c.o.Sealer.Seal(string(text), seal.PasswordPlace(u.Name)), Exposed: exposed, hash: h,
	}
	u.Unsealed = nil
	return nil
}

// SetPassword sets a user's password. It revokes the user's sign-ins, except the one whose token is keep.
func (us *Users) SetPassword(ctx context.Context, name, text, keep string) error {
	hash, err := us.guard.hash(ctx, text)
	if err != nil {
		return err
	}
	return us.change(ctx, name, func(u *User) error {
		u.SignIns = slices.DeleteFunc(u.SignIns, func(s SignIn) bool { return s.Token != trust.SecretSum(keep) })
		return us.setHash(u, hash, false)
	})
}

// Reauthenticate rejects a user who has presented only a sign-in token. Otherwise the holder of a cookie could choose a
// password and sign in forever. current is the user's password or own token, and may be empty.
func (us *Users) Reauthenticate(ctx context.Context, name, token, current string) error {
	u := us.Named(name)
	sum := trust.SecretSum(token)
	now := us.c.o.Now()
	if u == nil {
		return errWrong
	}
	fresh := func(s SignIn) bool {
		return s.Token == sum && s.ByToken && us.c.majorityTime().Sub(time.UnixMilli(s.ExpiresUnixMs).Add(-signInLife)).Abs() < freshSignIn
	}
	if u.Token == sum || slices.ContainsFunc(u.SignIns, fresh) {
		return nil
	}
	if current == "" {
		return apierr.New(apierr.Denied, "enter your current password or your token to set a password, or sign in again with your token")
	}
	if v, err := trust.ParseInvitation(current); err == nil && trust.SecretSum(v.Secret) == u.Token {
		return nil
	}
	if right, err := us.guard.check(ctx, name, current, u.hash(), now); right || err != nil {
		return err
	}
	return apierr.New(apierr.Denied, "the current password is wrong: enter it again, or enter your token instead")
}

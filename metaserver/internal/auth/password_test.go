package auth

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const firstPassword, secondPassword = "the first password", "the second password"

func (b *bench) user(name string) (token string) {
	b.t.Helper()
	token, _, err := b.Users.Create(b.t.Context(), UserSpec{Name: name, Rank: trust.Viewer, Replace: true})
	b.must(err)
	return token
}

func (b *bench) signsIn(name, text string) bool {
	_, _, err := b.Users.SignInByPassword(b.t.Context(), name, text)
	return err == nil
}

// restart begins the next term as a metaserver does.
func (b *bench) restart(kept *State, restored bool) {
	b.t.Helper()
	b.term(b.o)
	b.must(b.Start(b.t.Context(), kept, restored))
}

// earlierRelease rewrites a user as a release without the password table does.
func (b *bench) earlierRelease(name string, change func(*User)) {
	b.t.Helper()
	u := *b.Users.Named(name)
	change(&u)
	var batch metastore.Batch
	batch.Put(userTable, name, &u)
	b.must(b.o.Store.Commit(b.t.Context(), &batch))
	b.restart(&State{}, false)
}

// TestPasswordsAcrossReleases: hashes of an earlier release are sealed and keep working. A take-over by that release
// loses no password, and its changes of users count.
func TestPasswordsAcrossReleases(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.user("anna")
		b.must(b.Users.SetPassword(t.Context(), "anna", firstPassword, ""))
		b.earlierRelease("anna", func(u *User) { u.SignIns = nil })
		if !b.signsIn("anna", firstPassword) || len(b.Users.Notes()) > 0 {
			t.Errorf("after a sign-out at the earlier release: notes %v", b.Users.Notes())
		}
		hash, err := new(passwordGuard).hash(t.Context(), secondPassword)
		b.must(err)
		b.earlierRelease("anna", func(u *User) { u.Unsealed = hash })
		b.term(b.o)
		if u := b.Users.Named("anna"); u.Unsealed != nil || !u.PasswordExposed() || b.signsIn("anna", firstPassword) || !b.signsIn("anna", secondPassword) {
			t.Errorf("after a new password at the earlier release: %+v", u)
		}
		if notes := b.Users.Notes(); len(notes) != 1 || !strings.Contains(notes[0].Plain(), "unsealed: 1") {
			t.Errorf("%v", notes)
		}
		b.earlierRelease("anna", func(u *User) { u.Token = trust.SecretSum("another") })
		if b.Users.Named("anna").HasPassword() {
			t.Error("the password has survived a new token")
		}
	})
}

// TestPasswordsWithoutKey: another seal key disables passwords but not tokens, and the right key brings them back.
func TestPasswordsWithoutKey(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		token := b.user("anna")
		b.must(b.Users.SetPassword(t.Context(), "anna", firstPassword, ""))
		b.o.Sealer = b.sealer(2)
		b.restart(&State{}, false)
		_, _, err := b.Users.SignInByToken(t.Context(), token)
		if notes := b.Users.Notes(); err != nil || b.signsIn("anna", firstPassword) || len(notes) != 1 || !strings.Contains(notes[0].Plain(), "cannot unseal: 1") {
			t.Errorf("%v, %v", err, notes)
		}
		b.o.Sealer = nil
		b.restart(&State{}, false)
		if !apierr.Is(b.Users.SetPassword(t.Context(), "anna", secondPassword, ""), apierr.Precondition) {
			t.Error("a password was stored without a key")
		}
		b.o.Sealer = b.sealer(1)
		b.restart(&State{}, false)
		if !b.signsIn("anna", firstPassword) {
			t.Error("the password is lost")
		}
	})
}

// TestReauthenticate: a sign-in needs the password or the user's token, except in the first minutes of a sign-in by token.
func TestReauthenticate(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		own, other := b.user("anna"), b.user("ben")
		b.must(b.Users.SetPassword(t.Context(), "anna", firstPassword, ""))
		byToken, _, err := b.Users.SignInByToken(t.Context(), own)
		b.must(err)
		byPassword, _, err := b.Users.SignInByPassword(t.Context(), "anna", firstPassword)
		b.must(err)
		pasted := func(secret string) string {
			return (&trust.Invitation{Metaservers: []string{"127.0.0.1:7400"}, Secret: secret}).String()
		}
		want := func(name string, allowed bool, token, current string) {
			t.Helper()
			if err := b.Users.Reauthenticate(t.Context(), "anna", token, current); (err == nil) != allowed {
				t.Errorf("%s: %v", name, err)
			}
		}
		want("own token", true, own, "")
		want("fresh sign-in by token", true, byToken, "")
		want("fresh sign-in by password", false, byPassword, "")
		b.now = b.now.Add(freshSignIn)
		want("old sign-in by token", false, byToken, "")
		want("with the password", true, byPassword, firstPassword)
		want("with the token", true, byToken, pasted(own))
		want("with a wrong password", false, byPassword, secondPassword)
		want("with the cookie", false, byPassword, pasted(byPassword))
		want("with another user's token", false, byPassword, pasted(other))
	})
}

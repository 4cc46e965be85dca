package auth

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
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

package auth

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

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

package auth

import (
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const day = 24 * time.Hour

// wantRank checks the rank of a token. NoRank means that it is refused.
func (b *bench) wantRank(when, token string, want trust.Rank) {
	b.t.Helper()
	if _, got, err := b.Users.Authenticate(token); got != want {
		b.t.Errorf("%s: the token has the rank %v, want %v: %v", when, got, want, err)
	}
}

func (b *bench) set(name string, q UserChange) {
	b.t.Helper()
	changed, err := b.Users.Set(b.t.Context(), name, q)
	if err != nil || !changed {
		b.t.Fatalf("changed is %v: %v", changed, err)
	}
}

func (b *bench) rotate(name string, overlap time.Duration) string {
	b.t.Helper()
	token, _, err := b.Users.Rotate(b.t.Context(), name, overlap, nil)
	b.must(err)
	return token
}

func TestTokenAlarms(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		token := b.user("anna")
		b.must(b.Users.SetPassword(t.Context(), "anna", firstPassword, ""))
		after := func(d time.Duration, want ...string) {
			t.Helper()
			b.now = b.now.Add(d)
			b.must(b.storeExpiries(t.Context()))
			var got []string
			for _, a := range b.Users.Problems() {
				got = append(got, a.Kind.ID+" of "+a.Subject())
			}
			if !slices.Equal(got, want) {
				t.Errorf("the alarms are %q, want %q", got, want)
			}
		}
		after(0)
		b.set("anna", UserChange{Life: new(90 * day)})
		if got, want := b.Users.NextExpiry(), b.now.Add(90*day).UnixMilli(); got != want {
			t.Errorf("the next expiry is %d, want %d", got, want)
		}
		after(75 * day)
		after(2*day, "token-ends of user anna")
		after(14*day, "token-ended of user anna")
		after(7 * day)
		b.wantRank("expired", token, trust.NoRank)

		b.set("anna", UserChange{Life: new(3 * day)})
		b.wantRank("renewed", token, trust.Viewer)
		if !b.signsIn("anna", firstPassword) {
			t.Error("the password is lost")
		}
		after(47 * time.Hour)
		after(2*time.Hour, "token-ends of user anna")
		after(46*time.Hour, "token-ended of user anna")
		after(2 * time.Hour)
	})
}

// TestRestoreReturnsNoRights: a backup from before a change is accepted only if the change took nothing away.
func TestRestoreReturnsNoRights(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change UserChange
		want   trust.Rank
	}{
		"higher role":    {UserChange{Rank: new(trust.Admin)}, trust.Operator},
		"later expiry":   {UserChange{Life: new(time.Duration(0))}, trust.Operator},
		"lower role":     {UserChange{Rank: new(trust.Viewer)}, trust.NoRank},
		"earlier expiry": {UserChange{Life: new(day)}, trust.NoRank},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				b := newBench(t)
				token := b.user("anna")
				b.set("anna", UserChange{Rank: new(trust.Operator), Life: new(30 * day)})
				before := b.backup()
				b.set("anna", c.change)
				_, rank, err := b.Users.Authenticate(token)
				b.must(err)
				after, kept := b.backup(), b.State()

				before(kept)
				b.wantRank("the older backup", token, c.want)
				after(b.State())
				b.wantRank("the newer backup", token, rank)
				before(&State{})
				b.must(b.Revocations.merge(t.Context(), kept.Revoked))
				b.wantRank("a new machine that has heard a disk", token, c.want)
			})
		})
	}
}

func TestRotate(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		first := b.user("anna")
		b.must(b.Users.SetPassword(t.Context(), "anna", firstPassword, ""))
		before := b.backup()
		second := b.rotate("anna", time.Hour)
		third := b.rotate("anna", day)
		b.restart(b.State(), false)
		for _, token := range []string{first, second, third} {
			b.wantRank("in the overlap", token, trust.Viewer)
		}
		if !b.signsIn("anna", firstPassword) {
			t.Error("the password is lost")
		}
		if _, _, err := b.Users.SignInByToken(t.Context(), second); err == nil {
			t.Error("a former token has signed in")
		}
		b.now = b.now.Add(2 * time.Hour)
		b.wantRank("after its overlap", first, trust.NoRank)
		b.wantRank("in its overlap", second, trust.Viewer)

		b.backup()(b.State())
		b.wantRank("a former token after a restore", second, trust.NoRank)
		b.wantRank("the token after a restore", third, trust.Viewer)
		before(b.State())
		b.wantRank("a backup from before the rotation", first, trust.NoRank)

		first = b.user("anna")
		for range formerMax {
			b.rotate("anna", day)
		}
		if _, _, err := b.Users.Rotate(t.Context(), "anna", day, nil); err == nil {
			t.Error("the former tokens have no limit")
		}
		b.user("anna")
		b.wantRank("after a replacement", first, trust.NoRank)
	})
}

// TestNoNewID: a token keeps its id while an earlier release may read it, and while disks may still revoke it.
func TestNoNewID(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.user("anna")
		refused := func(when string) {
			t.Helper()
			_, errSet := b.Users.Set(t.Context(), "anna", UserChange{Life: new(day)})
			if _, _, err := b.Users.Rotate(t.Context(), "anna", day, nil); err == nil || errSet == nil {
				t.Errorf("%s: Rotate returns %v, and Set %v", when, err, errSet)
			}
		}
		b.o.Level = level.Oldest
		refused("during an upgrade")
		b.set("anna", UserChange{Rank: new(trust.Operator)})

		b.o.Level = level.Newest
		b.o.HasMajorities = func(func(layout.ChunkserverID) bool) bool { return false }
		b.backup()(&State{})
		refused("after a restore")
	})
}

// TestLateDiskRevokesChangedToken: a list from before a restore removes a user whose token has another id by now. The lists
// that know of that change do not.
func TestLateDiskRevokesChangedToken(t *testing.T) {
	t.Parallel()
	changes := map[string]func(b *bench, token string) (tokens []string){
		"rotated": func(b *bench, token string) []string { return []string{token, b.rotate("anna", day)} },
		"earlier expiry": func(b *bench, token string) []string {
			b.set("anna", UserChange{Life: new(day)})
			return []string{token}
		},
		"both, and another restore": func(b *bench, _ string) []string {
			b.set("anna", UserChange{Life: new(day)})
			b.backup()(b.State())
			return []string{b.rotate("anna", day)}
		},
	}
	returns := map[string]func(b *bench, list []uint64){
		"a data disk": func(b *bench, list []uint64) {
			b.restart(b.State(), false)
			b.Revocations.Hear(Keeper{Chunkserver: 9}, &RevocationsReport{Sum: 1, HasIDs: true, IDs: list})
			b.must(b.Revocations.step(b.t.Context()))
		},
		"the active metaserver": func(b *bench, list []uint64) { b.restart(&State{Revoked: list}, false) },
	}
	for name, change := range changes {
		for keeper, report := range returns {
			t.Run(name+"/"+keeper, func(t *testing.T) {
				simnet.Test(t, func(t *testing.T) {
					b := newBench(t)
					token := b.user("anna")
					restore := b.backup()
					b.must(b.Users.Remove(t.Context(), "anna"))
					lost := b.State().Revoked
					restore(&State{})

					tokens := change(b, token)
					report(b, b.State().Revoked)
					for _, token := range tokens {
						b.wantRank("after a current list", token, trust.Viewer)
					}
					report(b, lost)
					for _, token := range tokens {
						b.wantRank("after the late list", token, trust.NoRank)
					}

					token = b.user("anna")
					report(b, lost)
					b.wantRank("a new user of that name", token, trust.Viewer)
				})
			})
		}
	}
}

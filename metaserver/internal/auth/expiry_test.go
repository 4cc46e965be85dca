package auth

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestExpiryNeedsMostClocks: the clock of the active metaserver on a is ahead while c is off. That ends no token for good.
func TestExpiryNeedsMostClocks(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const ahead = 120 * 24 * time.Hour
		b := newBench(t)
		local := b.Find("a").ID
		b.o.Local = func() string { return local }
		b.user("anna")
		b.must(b.Users.change(t.Context(), "anna", func(u *User) error {
			u.ExpiresUnixMs = b.now.Add(ahead / 2).UnixMilli()
			return nil
		}))
		want := func(when string, expired bool) {
			t.Helper()
			b.must(b.storeExpiries(t.Context()))
			if got := b.Users.Named("anna").Expired; got != expired {
				t.Fatalf("%s: expired is %v", when, got)
			}
		}

		b.now = b.now.Add(ahead)
		want("a alone", false)
		b.report(-ahead, "b")
		want("a against b", false)
		b.report(0, "b")
		want("a with b", true)
	})
}

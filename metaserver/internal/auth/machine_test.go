package auth

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

func (b *bench) raised(kind *alarm.Kind) bool {
	return slices.ContainsFunc(b.Followers.Problems(), func(a alarm.Alarm) bool { return a.Kind == kind })
}

// TestClocksJumpAhead: when all clocks jump by more than a year, nothing is renewed before the others have a grace period.
func TestClocksJumpAhead(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.o.CertificateEnd = func() time.Time { return time.UnixMilli(b.Find("a").ExpiresUnixMs) }
		b.must(b.grantGrace(t.Context()))
		if b.State().Grace != nil {
			t.Fatal("a grace period without an outage")
		}
		revision := b.State().Revision
		b.now = b.now.Add(trust.Life + 30*24*time.Hour)
		b.report(0, "a", "b")
		if err := b.renew("a"); err == nil || !strings.Contains(err.Error(), "grace period") {
			t.Fatal(err)
		}
		b.must(b.grantGrace(t.Context()))
		b.must(b.renew("a"))
		if b.State().Revision != revision+1 {
			t.Error("the wrong clock has raised the revision")
		}
		b.term(b.o)
		if !b.raised(alarm.CertificateEnds) || b.raised(alarm.CertificateEnded) {
			t.Errorf("within the grace period: %v", b.Followers.Problems())
		}
		b.now = b.now.Add(graceLife)
		b.must(b.grantGrace(t.Context()))
		if !b.raised(alarm.CertificateEnded) {
			t.Errorf("after the grace period: %v", b.Followers.Problems())
		}
	})
}

// TestAuthorityExpires: the last year of the authority raises an alarm, and a rotation clears it.
func TestAuthorityExpires(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.now = b.now.Add(18 * trust.Life)
		if b.raised(alarm.AuthorityExpires) {
			t.Error("two years before the end")
		}
		b.now = b.now.Add(trust.Life + time.Hour)
		if !b.raised(alarm.AuthorityExpires) {
			t.Error("no alarm in the last year")
		}
		b.must(b.Rotation.RotateAuthority(t.Context(), true))
		if b.raised(alarm.AuthorityExpires) {
			t.Error("after the rotation")
		}
	})
}

// TestInitOnStandby: the second cluster init, on the active metaserver, closes a new cluster, unless it is meant to be mixed.
func TestInitOnStandby(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, second, want Access
		set                 bool
	}{
		"new":               {AccessClosed, AccessClosed, AccessClosed, false},
		"mixed on request":  {AccessMixed, AccessClosed, AccessMixed, false},
		"running meanwhile": {AccessClosed, AccessMixed, AccessMixed, false},
		"set to mixed":      {AccessClosed, AccessClosed, AccessMixed, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				b := newBench(t)
				b.must(b.update(t.Context(), func(x *metastore.Tx) error { b.put(x, &State{}); return nil }))
				standby := b.request("a")
				standby.Remote = true
				_, err := b.Init(t.Context(), standby, trust.Roles, c.first)
				b.must(err)
				if b.State().Access != AccessMixed {
					t.Fatalf("after the first call: %v", b.State().Access)
				}
				if c.set {
					b.must(b.SetTrust(t.Context(), Settings{Access: new(AccessMixed)}))
				}
				b.term(b.o)
				_, err = b.Init(t.Context(), b.request("b"), trust.Roles, c.second)
				b.must(err)
				if b.State().Access != c.want {
					t.Errorf("%v, want %v", b.State().Access, c.want)
				}
			})
		})
	}
}

// TestUncertifiedStandby: in a closed cluster a standby has to report with a certificate, after some time for its start.
func TestUncertifiedStandby(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		const address = "192.0.2.2:7400"
		started := b.now.Add(-time.Hour)
		if b.Followers.Uncertified(address, started) {
			t.Error("in a mixed cluster")
		}
		b.must(b.SetTrust(t.Context(), Settings{Access: new(AccessClosed)}))
		b.report(0, "b")
		if !b.Followers.Uncertified(address, started) || b.Followers.Uncertified(address, b.now) {
			t.Error("want an alarm for a running standby, and none for a starting one")
		}
		_, err := b.Followers.Follow(t.Context(), &trust.Caller{Machine: trust.Machine{ID: b.Find("b").ID}}, &Report{Daemon: "metaserver " + address, Time: b.now})
		b.must(err)
		if b.Followers.Uncertified(address, started) {
			t.Error("after its report")
		}
	})
}

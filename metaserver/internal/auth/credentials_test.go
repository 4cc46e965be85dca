package auth

import (
	"bytes"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// bench is a mixed cluster of the machines a, b and c, with a clock that the test moves.
type bench struct {
	*Credentials
	t   *testing.T
	now time.Time
}

func (b *bench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func newBench(t *testing.T) *bench {
	b := &bench{t: t, now: time.Now()}
	etcd := testetcd.New(t, "10.0.0.250:2379").Client()
	r, err := etcd.Put(t.Context(), t.Name(), "")
	b.must(err)
	store, err := metastore.Open(t.Context(), metastore.Options{
		Etcd: etcdclient.Of(etcd), Prefix: t.Name(), ElectionKey: t.Name(), Revision: r.Header.Revision, Valid: func() bool { return true },
	})
	b.must(err)
	b.term(Options{Store: store, Log: zap.NewNop(), Sealer: b.sealer(1), Level: level.Newest, Now: func() time.Time { return b.now }})
	for _, name := range []string{"a", "b", "c"} {
		_, err := b.Init(t.Context(), b.request(name), trust.Roles, AccessMixed)
		b.must(err)
	}
	return b
}

func (b *bench) sealer(key byte) *seal.Sealer {
	s, err := seal.New(bytes.Repeat([]byte{key}, trust.SealKeySize))
	b.must(err)
	return s
}

// term begins the next term, and lets it grow old.
func (b *bench) term(o Options) {
	var err error
	b.Credentials, err = Open(b.t.Context(), o)
	b.must(err)
	b.now = b.now.Add(silentAfter)
}

func (b *bench) request(name string) *CertificateRequest {
	r, err := trust.NewRequest(name)
	b.must(err)
	return &CertificateRequest{Name: name, CSR: r.GetRequest(), Time: b.now}
}

func (b *bench) renew(name string) error {
	_, err := b.Renew(b.t.Context(), b.request(name), &trust.Machine{ID: b.Find(name).ID, Name: name})
	return err
}

// report has a daemon of each machine report the present state, with a clock that is off. A step follows.
func (b *bench) report(off time.Duration, names ...string) (leave bool) {
	for _, name := range names {
		m := b.Find(name)
		var err error
		leave, err = b.Followers.Follow(b.t.Context(), &trust.Caller{Machine: trust.Machine{ID: m.ID}},
			&Report{Daemon: "gateway", Revision: b.State().Revision, Authority: m.Authority, Time: b.now.Add(off)})
		b.must(err)
	}
	b.must(errors.Join(b.Rotation.step(b.t.Context()), b.Removals.step(b.t.Context()), b.AnonymousCallers.step(b.t.Context())))
	return leave
}

func (b *bench) progress(pattern string) {
	b.t.Helper()
	if got := b.Rotation.Progress(); !regexp.MustCompile(pattern).MatchString(got) {
		b.t.Fatalf("%q, want %s", got, pattern)
	}
}

// TestRotation: each step waits for each machine, and survives a change of the metaserver. A removal lasts as long as
// an authority that has signed for the machine.
func TestRotation(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		early := b.Find("c").ID
		late := b.Find("b").ID
		pin := b.State().Pin()
		remove := func(name string) {
			b.must(b.Removals.RemoveMachine(t.Context(), name, func(*Machine) error { return nil }))
		}
		remove("c")
		b.must(errors.Join(b.Rotation.RotateAuthority(t.Context(), false), b.Rotation.RotateAuthority(t.Context(), false)))
		b.report(0, "a")
		b.progress("^step 1.* machine b$")
		b.term(b.o)
		b.report(0, "a", "b")
		b.must(b.renew("b"))
		b.report(0, "a", "b")
		b.progress("^step 2.* machine a$")
		if s := b.State(); len(s.Authorities) != 2 || s.Pin() != pin {
			t.Error("a token names an authority that a metaserver does not show yet")
		}
		remove("b")
		if !b.report(0, "b") || b.State().HasRemoved(late) {
			t.Error("the daemons of b get no time to stop")
		}
		b.term(b.o)
		b.report(0, "a")
		b.now = b.now.Add(leaveTime)
		b.report(0, "a")
		b.must(b.renew("a"))
		b.report(0, "a")
		if s := b.State(); len(s.Authorities) != 1 || s.Pin() == pin || s.HasRemoved(early) || !s.HasRemoved(late) {
			t.Errorf("%d authorities, removed %v", len(s.Authorities), s.Removed)
		}
	})
}

// TestRotationWithoutKey: a rotation mends a lost seal key, and a forced one leaves a silent machine behind.
func TestRotationWithoutKey(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		o := b.o
		o.Sealer = b.sealer(2)
		b.term(o)
		if err := b.renew("a"); err == nil || !strings.Contains(err.Error(), "rotate-ca") {
			t.Error(err)
		}
		b.must(b.Rotation.RotateAuthority(t.Context(), true))
		b.report(0, "a", "b")
		b.must(errors.Join(b.renew("a"), b.renew("b")))
		b.report(0, "a", "b")
		b.progress("^$")
		if got := b.Followers.Problems(); len(got) != 1 || !strings.Contains(got[0].Text().Plain(), "machine c is no longer valid") {
			t.Error(got)
		}
	})
}

// TestOwnClock: a metaserver whose clock is a year ahead does not renew its own certificate. With that one it would
// take all others for ended.
func TestOwnClock(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.now = b.now.Add(trust.Life + time.Hour)
		b.report(0, "a")
		if b.renew("a") == nil {
			t.Error("renewed before the other machines are up")
		}
		b.report(-trust.Life, "b", "c")
		if err := b.renew("a"); err == nil || !strings.Contains(err.Error(), "most machines disagree") {
			t.Error(err)
		}
		if got := b.Followers.Problems(); len(got) != 1 || !strings.Contains(got[0].Text().Plain(), "clock of the active metadata service") {
			t.Error(got)
		}
	})
}

// TestCatchUp: older records open no cluster, and bring no removed machine back.
func TestCatchUp(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		kept := b.State().next(b.now.Add(trust.Life))
		kept.Access, kept.Removed, kept.Authorities[0].Key = AccessClosed, []Removal{{ID: b.Find("c").ID}}, nil
		b.must(b.catchUp(t.Context(), kept))
		b.report(0, "a")
		b.must(b.renew("a"))
		if s := b.State(); s.Access != AccessClosed || s.Revision <= kept.Revision || len(s.Authorities) != 1 || b.Find("c") != nil {
			t.Errorf("%+v", s)
		}
	})
}

// TestStrangers: an address counts for a day, over terms, until it shows a token.
func TestStrangers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.AnonymousCallers.Observe("192.0.2.1", true)
		b.AnonymousCallers.Observe("192.0.2.2", true)
		b.report(0)
		b.AnonymousCallers.Observe("192.0.2.2", false)
		b.report(0)
		b.now = b.now.Add(23 * time.Hour)
		b.term(b.o)
		if got := b.AnonymousCallers.List(); len(got) != 1 || !strings.Contains(got[0], "192.0.2.1") {
			t.Error(got)
		}
		b.now = b.now.Add(2 * time.Hour)
		if len(b.AnonymousCallers.List()) > 0 {
			t.Error(b.AnonymousCallers.List())
		}
	})
}

// TestInvitationEnds: the name of another call gets no certificate off the record, and an invitation ends with the
// token of an admin.
func TestInvitationEnds(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		_, _, err := b.Users.Create(metastore.WithRequest(t.Context(), "used"), UserSpec{Name: "anna", Rank: trust.Admin})
		b.must(err)
		secret, _, err := b.InviteMachine(t.Context(), trust.Roles, 0)
		b.must(err)
		if signed, _ := b.Join(metastore.WithRequest(t.Context(), "used"), b.request("d"), secret); signed != nil {
			t.Error("a certificate without a record")
		}
		b.must(b.Users.Remove(t.Context(), "anna"))
		b.term(b.o)
		if _, err := b.Join(t.Context(), b.request("d"), secret); !apierr.Is(err, apierr.Denied) {
			t.Error(err)
		}
	})
}

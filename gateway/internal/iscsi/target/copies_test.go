package target

import (
	"crypto/sha256"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

func chap(user string, secrets ...string) login.Auth {
	c := &login.Credentials{User: user}
	for _, s := range secrets {
		c.Secrets = append(c.Secrets, login.Secret(s))
	}
	return login.Auth{Initiator: c}
}

// proofOf returns the proof of a login as the user u.
func proofOf(t *testing.T, secret string) login.Proof {
	t.Helper()
	sum := sha256.Sum256([]byte("\x00\x00\x00\x00\x00\x00\x00\x01u" + secret))
	l, err := login.RestoreResult(&sessionstate.Login{
		Initiator: host1, Target: nameA, Isid: make([]byte, 6), Tsih: 1, Proof: sum[:],
		Params: &sessionstate.Params{
			MaxConnections: 1, TargetSegmentLength: 512, InitiatorSegmentLength: 512, MaxBurstLength: 512, FirstBurstLength: 512, MaxOutstandingR2T: 1,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return l.Proof
}

// copyRig has a session of host1 at target A, with the secret "new". Target B has volume 2.
type copyRig struct {
	t        *testing.T
	r        *Registry
	backends *backends
	s        *Session
}

func newCopyRig(t *testing.T) *copyRig {
	c := &copyRig{t: t}
	c.r, c.backends = newRegistry(t, roomy)
	c.apply(func(*Config) {})
	e := c.r.NewEnv(Port{Group: 1, RelativeID: 1})
	if _, err := e.Admit(login.Admission{InitiatorName: host1, TargetName: nameA, Proof: proofOf(t, "new")}); err != nil {
		t.Fatal(err)
	}
	c.s = e.Admitted()
	if _, err := c.s.Attach(&control{}); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *copyRig) apply(change func(*Config)) {
	cfg := Config{
		Volumes: map[uint64]lu.Config{1: unit(1, 1<<20), 2: unit(2, 1<<20)},
		Targets: []Target{
			{Name: nameA, LUNs: []LUN{{0, 1, false}}, Access: []Access{{Initiator: host1, Auth: chap("u", "new", "old")}}},
			{Name: nameB, LUNs: []LUN{{0, 2, false}}, Access: []Access{{Initiator: host1, Auth: chap("u", "new")}}},
		},
	}
	change(&cfg)
	if err := c.r.Apply(cfg); err != nil {
		c.t.Fatal(err)
	}
}

func (c *copyRig) arrive() otherTargets { return otherTargets{c.s, c.r.now.Load()} }

func findSecond(o otherTargets) *scsi.OtherUnit {
	id := unit(2, 0).Identity.NAA
	return o.Find(3, id[:])
}

// TestCopyAccess: a copy finds what a login would give its session. A change that takes access away, or replaces it, also
// ends the copies that are running or waiting.
func TestCopyAccess(t *testing.T) {
	entries := func(list ...Access) func(*Config) { return func(c *Config) { c.Targets[1].Access = list } }
	for name, test := range map[string]struct {
		change      func(*Config)
		found, kept bool
	}{
		"same credentials":       {func(*Config) {}, true, true},
		"secret in rotation":     {entries(Access{Initiator: host1, Auth: chap("u", "next", "new")}), true, true},
		"no credentials":         {entries(Access{Initiator: host1}), true, true},
		"wildcard":               {entries(Access{Initiator: AnyInitiator, Auth: chap("u", "new")}), true, true},
		"another binding":        {entries(Access{Initiator: host1, Binding: 7}), true, false},
		"read-only":              {func(c *Config) { c.Targets[1].LUNs[0].ReadOnly = true }, true, false},
		"another secret":         {entries(Access{Initiator: host1, Auth: chap("u", "old")}), false, false},
		"another user":           {entries(Access{Initiator: host1, Auth: chap("v", "new")}), false, false},
		"another host":           {entries(Access{Initiator: host2, Auth: chap("u", "new")}), false, false},
		"wildcard with a secret": {entries(Access{Initiator: AnyInitiator, Auth: chap("u", "other")}), false, false},
		"entry before wildcard":  {entries(Access{Initiator: AnyInitiator}, Access{Initiator: host1, Auth: chap("u", "other")}), false, false},
		"unmapped":               {func(c *Config) { c.Targets[1].LUNs = nil }, false, false},
		"target removed":         {func(c *Config) { c.Targets = c.Targets[:1] }, false, false},
		"redirected":             {func(c *Config) { c.Targets[1].Redirect = &login.Redirect{Address: "10.0.0.2:3260"} }, false, false},
		"own access revoked":     {func(c *Config) { c.Targets[0].Access = nil }, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCopyRig(t)
			waiting := c.arrive()
			running := findSecond(waiting)
			if running == nil || running.Reservation.Target != nameB {
				t.Fatalf("found %+v", running)
			}
			c.apply(test.change)
			if running.Present() != test.kept || findSecond(waiting) != nil != test.kept {
				t.Errorf("earlier copies should continue: %v", test.kept)
			}
			found := findSecond(c.arrive())
			if found != nil != test.found {
				t.Fatalf("found %+v", found)
			}
			if name == "another binding" && found.Backend != (nothing{2, backend.BoundName(host1, 7)}) || name == "read-only" && !found.ReadOnly {
				t.Errorf("found %+v", found)
			}
			c.s.End()
			if findSecond(c.arrive()) != nil || len(c.backends.uses) != 0 {
				t.Errorf("after the session: backends %v", c.backends.uses)
			}
		})
	}
}

// TestCopyWithMixedCredentials: a connection that knows only the old secret gains nothing by joining a session.
func TestCopyWithMixedCredentials(t *testing.T) {
	c := newCopyRig(t)
	for _, secret := range []string{"new", "old"} {
		e := c.r.NewEnv(Port{Group: 1, RelativeID: 1})
		if _, err := e.Admit(login.Admission{InitiatorName: host1, TargetName: nameA, TSIH: c.s.TSIH(), Proof: proofOf(t, secret)}); err != nil {
			t.Fatal(err)
		}
		if found := findSecond(c.arrive()) != nil; found != (secret == "new") {
			t.Errorf("with the %s secret: found %v", secret, found)
		}
	}
}

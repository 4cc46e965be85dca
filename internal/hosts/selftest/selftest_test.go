package selftest

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"
)

// TestProfiles finds checks without words, and those that no host makes.
func TestProfiles(t *testing.T) {
	used := map[string]bool{}
	for host, names := range byHost {
		seen := map[string]bool{}
		for _, n := range append(append([]string(nil), everyHost...), names...) {
			if seen[n] {
				t.Errorf("%s makes %q twice", host, n)
			}
			seen[n], used[n] = true, true
		}
		if len(profile(host)) != len(seen) {
			t.Errorf("%s has %d checks, want %d", host, len(profile(host)), len(seen))
		}
	}
	for n, c := range allChecks() {
		if !used[n] {
			t.Errorf("no host makes %q", n)
		}
		if c.Area == "" || c.Title == "" || c.Want == "" || c.Advice == "" || c.Run == nil {
			t.Errorf("%q is not complete", n)
		}
	}
	if profile("plan9") != nil {
		t.Error("an unknown host has checks")
	}
}

// TestJudge has checks end in each way.
func TestJudge(t *testing.T) {
	for _, c := range []struct {
		writes bool
		err    error
		want   Verdict
	}{{false, nil, Pass}, {false, errors.New("x"), Fail}, {false, skipf("x"), Skip}} {
		r := verdictOf(targetCheck{Want: "w", Advice: "a"}, "found", c.err)
		if r.Verdict != c.want || (r.Advice != "") != (c.want == Fail) || r.Found == "" {
			t.Errorf("%v: %+v", c.err, r)
		}
	}
	if r := runCheck(&Probe{}, targetCheck{Writes: true}); r.Verdict != Skip {
		t.Errorf("a check that writes, not allowed: %+v", r)
	}
}

// TestNoTarget runs against a port that hangs up, and one that says nothing.
func TestNoTarget(t *testing.T) {
	for _, hangUp := range []bool{true, false} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		accepted := make(chan net.Conn, 8)
		go func() {
			defer close(accepted)
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				if hangUp {
					c.Close()
				} else {
					accepted <- c
				}
			}
		}()
		u, err := ParseURL("iscsi://" + l.Addr().String() + "/iqn.2026-11.dev:x/0")
		if err != nil {
			t.Fatal(err)
		}
		r, err := Run(context.Background(), Options{
			Profile: "linux", HostOptions: HostOptions{URL: u, Initiator: "iqn.2026-11.dev:i", Timeout: 200 * time.Millisecond},
		})
		if err == nil {
			t.Errorf("%+v", r)
		}
		l.Close()
		for c := range accepted {
			c.Close()
		}
	}
	if _, err := Run(context.Background(), Options{Profile: "beos"}); !errors.Is(err, errProfile) {
		t.Error(err)
	}
}

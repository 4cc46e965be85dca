package auth

import (
	"bytes"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

func TestGuard(t *testing.T) {
	const right = "twelve words"
	var g passwordGuard
	if _, err := g.hash(t.Context(), "äöüäöüäöüäö"); !apierr.Is(err, apierr.Invalid) {
		t.Fatal("eleven characters:", err)
	}
	h, err := g.hash(t.Context(), right)
	other, _ := g.hash(t.Context(), right)
	if err != nil || bytes.Equal(h.Sum, other.Sum) {
		t.Fatal("no salt", err)
	}
	now := time.Unix(1e9, 0)
	for name, h := range map[string]*PasswordHash{"anna": h, "no user": nil} {
		g.failures = nil
		for range freeFailures {
			if ok, err := g.check(t.Context(), name, "", h, now); ok || err != nil {
				t.Fatal(name, ok, err)
			}
		}
		if ok, err := g.check(t.Context(), name, right, h, now); ok || !apierr.Is(err, apierr.Exhausted) {
			t.Fatal(name, "is not slowed", ok, err)
		}
		if ok, err := g.check(t.Context(), name, right, h, now.Add(time.Second)); ok != (h != nil) || err != nil {
			t.Fatal(name, "after the wait", ok, err)
		}
	}
	if wait := (signInFailures{1 << 20, now}).wait(now); wait != backoffMax {
		t.Error(wait)
	}
}

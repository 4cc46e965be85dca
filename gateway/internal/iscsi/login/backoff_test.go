package login

import (
	"fmt"
	"testing"
	"time"
)

const (
	home, evil  = "10.0.0.1", "10.9.9.9"
	backoffHost = "iqn.2001-04.com.example:host"
)

// backoffClock is a time that the test moves.
type backoffClock struct{ now time.Time }

func (c *backoffClock) add(d time.Duration) { c.now = c.now.Add(d) }

func testBackoff(t *testing.T, change func(*BackoffConfig)) (*Backoff, *backoffClock) {
	t.Helper()
	cfg := DefaultBackoff()
	cfg.Free = 2
	cfg.PerAddress = 4
	if change != nil {
		change(&cfg)
	}
	if err := cfg.Validate(); err != nil {
		t.Fatal(err)
	}
	return NewBackoff(cfg), &backoffClock{time.Unix(1_800_000_000, 0)}
}

// attemptOf returns the attempt of the nth initiator at an address.
func attemptOf(address string, n int) Attempt {
	return Attempt{Address: address, Initiator: fmt.Sprint(backoffHost, n)}
}

func TestBackoffWaitDoubles(t *testing.T) {
	b, c := testBackoff(t, nil)
	for i, want := range []time.Duration{0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60} {
		b.Failed(c.now, attemptOf(evil, 0))
		if got := b.Wait(c.now, attemptOf(evil, 0)); got != want*time.Second {
			t.Errorf("after %d failures: %v, want %v s", i+1, got, want)
		}
	}
	c.add(59 * time.Second)
	if got := b.Wait(c.now, attemptOf(evil, 0)); got != time.Second {
		t.Errorf("%v are left, want 1s", got)
	}
	c.add(time.Second)
	if got := b.Wait(c.now, attemptOf(evil, 0)); got != 0 {
		t.Errorf("%v are left, want none", got)
	}
	for range 100 { // the shift does not overflow
		b.Failed(c.now, attemptOf(evil, 0))
	}
	if got := b.Wait(c.now, attemptOf(evil, 0)); got != time.Minute {
		t.Errorf("after very many failures: %v", got)
	}
	c.add(time.Hour)
	b.Failed(c.now, attemptOf(evil, 0))
	if got := b.Wait(c.now, attemptOf(evil, 0)); got != 0 {
		t.Errorf("old failures are not forgotten: %v", got)
	}
}

// TestBackoffSeparatesAttempts: failures delay no attempt that differs in any field.
func TestBackoffSeparatesAttempts(t *testing.T) {
	b, c := testBackoff(t, nil)
	stale := Attempt{Address: home, Initiator: backoffHost, Target: "a", Binding: 1}
	for range 100 {
		b.Failed(c.now, stale)
	}
	if got := b.Wait(c.now, stale); got != time.Minute {
		t.Errorf("the attempt that fails waits %v", got)
	}
	for _, a := range []Attempt{
		{evil, backoffHost, "a", 1}, {home, "other", "a", 1}, {home, backoffHost, "b", 1}, {home, backoffHost, "", 1}, {home, backoffHost, "a", 2},
	} {
		b.Failed(c.now, a) // a mistyped secret
		if got := b.Wait(c.now, a); got != 0 {
			t.Errorf("%v waits %v", a, got)
		}
		b.Succeeded(c.now, a)
	}
}

// TestBackoffLimitsGuesses tries ten times a second for an hour, under a new name each time and under the first names again.
func TestBackoffLimitsGuesses(t *testing.T) {
	b, c := testBackoff(t, nil)
	guesses := 0
	for n := range 36_000 {
		for _, a := range []Attempt{attemptOf(evil, n), attemptOf(evil, n%8)} {
			if b.Wait(c.now, a) == 0 {
				b.Failed(c.now, a)
				guesses++
			}
		}
		c.add(100 * time.Millisecond)
	}
	// Each count allows its free failures, 7 more while the delay doubles, and then one a minute.
	if limit := (b.cfg.PerAddress + 1) * (b.cfg.Free + 7 + 60); guesses > limit {
		t.Errorf("%d guesses, want at most %d", guesses, limit)
	}
	if got := b.Wait(c.now, attemptOf(home, 1)); got != 0 {
		t.Errorf("another address waits %v", got)
	}
}

// TestBackoffTrust fails under many names from the address of a host that has logged in.
func TestBackoffTrust(t *testing.T) {
	b, c := testBackoff(t, nil)
	host := Attempt{Address: home, Initiator: backoffHost}
	flood := func() {
		for n := range 20 {
			b.Failed(c.now, attemptOf(home, n))
		}
	}
	b.Succeeded(c.now, host)
	flood()
	if got := b.Wait(c.now, attemptOf(home, 20)); got == 0 {
		t.Error("a new name is not delayed")
	}
	if got := b.Wait(c.now, host); got != 0 {
		t.Errorf("the host waits %v", got)
	}
	for range 3 {
		b.Failed(c.now, host)
	}
	if got := b.Wait(c.now, host); got != time.Second {
		t.Errorf("a trusted attempt that fails waits %v", got)
	}
	b.Succeeded(c.now, host)
	if got := b.Wait(c.now, host); got != 0 {
		t.Errorf("after a success: %v", got)
	}
	c.add(time.Hour)
	if got := b.Wait(c.now, host); got != 0 || b.Len() != 0 {
		t.Errorf("after an hour the host waits %v, and there are %d entries", got, b.Len())
	}
	flood()
	if got := b.Wait(c.now, host); got == 0 {
		t.Error("trust does not end")
	}
}

// TestBackoffBounded fails under very many names and from very many addresses. The tables do not grow, and no delay is lost.
func TestBackoffBounded(t *testing.T) {
	b, c := testBackoff(t, func(c *BackoffConfig) { c.Entries = 16 })
	for range 10 {
		b.Failed(c.now, attemptOf(home, 0))
	}
	for n := range 5000 {
		b.Failed(c.now, attemptOf(fmt.Sprint(n), n))
		b.Succeeded(c.now, attemptOf(fmt.Sprint("good", n), n))
		b.Failed(c.now, attemptOf(evil, n))
		addresses := len(b.mu.trusted.perAddress) + len(b.mu.failing.perAddress) + len(b.mu.shared.perAddress)
		if b.Len() > 3*16 || addresses > b.Len() {
			t.Fatalf("%d entries of %d addresses", b.Len(), addresses)
		}
	}
	for _, a := range []Attempt{attemptOf(home, 0), attemptOf(evil, -1)} {
		if got := b.Wait(c.now, a); got != time.Minute {
			t.Errorf("%v waits %v", a, got)
		}
	}
}

func TestBackoffValidate(t *testing.T) {
	for name, change := range map[string]func(*BackoffConfig){
		"no free failure": func(c *BackoffConfig) { c.Free = 0 },
		"no count":        func(c *BackoffConfig) { c.PerAddress = 0 },
		"no base":         func(c *BackoffConfig) { c.Base = 0 },
		"max below base":  func(c *BackoffConfig) { c.Max = c.Base - 1 },
		"short memory":    func(c *BackoffConfig) { c.Forget = c.Max - 1 },
		"no entries":      func(c *BackoffConfig) { c.Entries = 0 },
	} {
		c := DefaultBackoff()
		change(&c)
		if c.Validate() == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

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
	cfg.AddressFree, cfg.NameFree = 4, 2
	if change != nil {
		change(&cfg)
	}
	if err := cfg.Validate(); err != nil {
		t.Fatal(err)
	}
	return NewBackoff(cfg), &backoffClock{time.Unix(1_800_000_000, 0)}
}

func TestBackoffWaitDoubles(t *testing.T) {
	b, c := testBackoff(t, nil)
	for i, want := range []time.Duration{0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60} {
		b.Failed(c.now, evil, backoffHost)
		if got := b.Wait(c.now, evil, backoffHost); got != want*time.Second {
			t.Errorf("after %d failures: %v, want %v s", i+1, got, want)
		}
	}
	c.add(59 * time.Second)
	if got := b.Wait(c.now, evil, backoffHost); got != time.Second {
		t.Errorf("%v are left, want 1s", got)
	}
	c.add(time.Second)
	if got := b.Wait(c.now, evil, backoffHost); got != 0 {
		t.Errorf("%v are left, want none", got)
	}
	for range 100 { // the shift does not overflow
		b.Failed(c.now, evil, backoffHost)
	}
	if got := b.Wait(c.now, evil, backoffHost); got != time.Minute {
		t.Errorf("after very many failures: %v", got)
	}
	c.add(time.Hour)
	b.Failed(c.now, evil, backoffHost)
	if got := b.Wait(c.now, evil, backoffHost); got != 0 {
		t.Errorf("old failures are not forgotten: %v", got)
	}
}

// TestBackoffNamesFromOneAddress guesses under many names.
func TestBackoffNamesFromOneAddress(t *testing.T) {
	b, c := testBackoff(t, nil)
	for i := range 6 {
		b.Failed(c.now, evil, fmt.Sprint(backoffHost, i))
	}
	if got := b.Wait(c.now, evil, "another name"); got != 2*time.Second {
		t.Errorf("the address waits %v", got)
	}
	if got := b.Wait(c.now, home, fmt.Sprint(backoffHost, 1)); got != 0 {
		t.Errorf("another address waits %v", got)
	}
}

// TestBackoffNameFromManyAddresses guesses under one name; the host that has it is not locked out.
func TestBackoffNameFromManyAddresses(t *testing.T) {
	b, c := testBackoff(t, nil)
	for i := range 10 {
		b.Failed(c.now, fmt.Sprint("10.9.9.", i), backoffHost)
	}
	if got := b.Wait(c.now, "10.9.9.1", backoffHost); got != time.Minute {
		t.Errorf("an address that failed waits %v", got)
	}
	if got := b.Wait(c.now, home, backoffHost); got != 0 {
		t.Errorf("the host waits %v", got)
	}
}

// TestBackoffTrust fails from behind the address of a host that logged in.
func TestBackoffTrust(t *testing.T) {
	b, c := testBackoff(t, nil)
	b.Succeeded(c.now, home, backoffHost)
	for range 10 {
		b.Failed(c.now, home, "iqn.2001-04.com.example:evil")
	}
	if got := b.Wait(c.now, home, "iqn.2001-04.com.example:evil"); got == 0 {
		t.Error("who failed is not held off")
	}
	if got := b.Wait(c.now, home, backoffHost); got != 0 {
		t.Errorf("the host waits %v", got)
	}
	for range 3 {
		b.Failed(c.now, home, backoffHost)
	}
	if got := b.Wait(c.now, home, backoffHost); got != time.Second {
		t.Errorf("a trusted pair that fails waits %v", got)
	}
	b.Succeeded(c.now, home, backoffHost)
	if got := b.Wait(c.now, home, backoffHost); got != 0 {
		t.Errorf("after a success: %v", got)
	}
	c.add(time.Hour)
	for range 10 {
		b.Failed(c.now, home, "iqn.2001-04.com.example:evil")
	}
	if got := b.Wait(c.now, home, backoffHost); got == 0 {
		t.Error("trust does not end")
	}
}

// TestBackoffBounded fails under very many names and from very many addresses: the tables do not grow, and who fails all the time
// stays in them.
func TestBackoffBounded(t *testing.T) {
	b, c := testBackoff(t, func(c *BackoffConfig) { c.Entries = 16 })
	for i := range 5000 {
		b.Failed(c.now, fmt.Sprint(i), fmt.Sprint("name", i))
		b.Succeeded(c.now, fmt.Sprint("good", i), fmt.Sprint("name", i))
		b.Failed(c.now, evil, fmt.Sprint("name", i))
		if n := b.Len(); n > 3*16 {
			t.Fatalf("%d entries", n)
		}
	}
	if b.Wait(c.now, evil, "any") != time.Minute {
		t.Error("who fails all the time is forgotten")
	}
}

func TestBackoffValidate(t *testing.T) {
	for name, change := range map[string]func(*BackoffConfig){
		"no free failure": func(c *BackoffConfig) { c.AddressFree = 0 },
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

package testenv

import (
	"cmp"
	"errors"
	"testing"
	"time"
)

// Poll says how a test waits for a condition. It uses only package time, so it works in real and in virtual time. Its
// methods must be called from the test's goroutine.
type Poll struct {
	// Limit is the time after which the test fails; 0 means 1 min.
	Limit time.Duration
	// Every is the pause between two checks; 0 means 2 ms. In virtual time, a short pause costs CPU time.
	Every time.Duration
	// Pause replaces Every for a pause that grows with the time already waited.
	Pause func(waited time.Duration) time.Duration
	// Details returns the state to show if the test fails. It may be nil.
	Details func() string
}

// Eventually is Poll.Eventually with the defaults.
func Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	Poll{}.Eventually(t, what, holds)
}

var errNotYet = errors.New("it has not happened")

// Eventually calls holds until it returns true, and ends the test if that takes too long.
func (p Poll) Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	p.Succeeds(t, what, func() error {
		if !holds() {
			return errNotYet
		}
		return nil
	})
}

// Succeeds calls try until it returns nil, and ends the test with its last error if that takes too long.
func (p Poll) Succeeds(t testing.TB, what string, try func() error) {
	t.Helper()
	limit := cmp.Or(p.Limit, time.Minute)
	pause := cmp.Or(p.Every, 2*time.Millisecond)
	began := time.Now()
	for err := try(); err != nil; err = try() {
		waited := time.Since(began)
		if waited >= limit {
			var details string
			if p.Details != nil {
				details = "\n" + p.Details()
			}
			t.Fatalf("waited %v for %s: %v%s", limit, what, err, details)
		}
		if p.Pause != nil {
			pause = p.Pause(waited)
		}
		time.Sleep(pause)
	}
}

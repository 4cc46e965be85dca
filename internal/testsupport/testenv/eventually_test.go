package testenv

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fatalTB is a test that notes the message with which it ends.
type fatalTB struct {
	testing.TB
	message string
}

func (f *fatalTB) Fatalf(format string, args ...any) {
	f.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestPoll(t *testing.T) {
	const never = 1 << 30
	doubling := func(waited time.Duration) time.Duration { return max(waited, time.Second) }
	for _, c := range []struct {
		name    string
		poll    Poll
		checks  int // after which the condition holds
		took    time.Duration
		message string
	}{
		{"immediately", Poll{}, 1, 0, ""},
		{"later", Poll{}, 3, 4 * time.Millisecond, ""},
		{"at the limit", Poll{Limit: 2 * time.Second, Every: time.Second}, 3, 2 * time.Second, ""},
		{"growing pause", Poll{Pause: doubling}, 5, 8 * time.Second, ""},
		{"never", Poll{Every: time.Second}, never, time.Minute, "waited 1m0s for rain: it has not happened"},
		{"details", Poll{Limit: time.Second, Details: func() string { return "sun" }}, never, time.Second, "waited 1s for rain: it has not happened\nsun"},
	} {
		synctest.Test(t, func(t *testing.T) {
			test := &fatalTB{TB: t}
			began := time.Now()
			checks := 0
			var wg sync.WaitGroup
			wg.Go(func() {
				c.poll.Eventually(test, "rain", func() bool {
					checks++
					return checks >= c.checks
				})
			})
			wg.Wait()
			if took := time.Since(began); took != c.took || test.message != c.message {
				t.Errorf("%s: %q after %v, want %q after %v", c.name, test.message, took, c.message, c.took)
			}
		})
	}
}

func TestEventuallyInRealTime(t *testing.T) {
	began := time.Now()
	const delay = 10 * time.Millisecond
	Eventually(t, "the delay", func() bool { return time.Since(began) > delay })
	if took := time.Since(began); took <= delay {
		t.Errorf("returned after %v", took)
	}
}

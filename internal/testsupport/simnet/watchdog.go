package simnet

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// watchEvery is the real time between two inspections of a bubble.
	watchEvery = 5 * time.Second
	// tracesMax limits the stack traces of all goroutines, in bytes.
	tracesMax = 64 << 20
)

// watchdog ends the process if the clock of a bubble can never advance again. Otherwise the test would hang until the
// timeout of go test, which prints thousands of goroutines.
type watchdog struct {
	bubble atomic.Pointer[string]
	done   chan struct{}
}

// startWatchdog must be called outside the bubble.
func startWatchdog(test string) *watchdog {
	w := &watchdog{done: make(chan struct{})}
	go w.run(test)
	return w
}

func (w *watchdog) stop() { close(w.done) }

func (w *watchdog) run(test string) {
	var before []string
	for {
		select {
		case <-w.done:
			return
		case <-time.After(watchEvery):
		}
		id := w.bubble.Load()
		if id == nil {
			continue
		}
		all := goroutines(*id)
		blocked := blockers(all)
		if len(blocked) > 0 && slices.Equal(blocked, before) {
			panic(fmt.Sprintf("simnet: virtual time stands still in %s, because of these goroutines:\n\n%s\n\nOthers in the same package:\n\n%s",
				test, strings.Join(blocked, "\n\n"), strings.Join(neighbours(all, blocked[0]), "\n\n")))
		}
		before = blocked
	}
}

// goroutines returns the stack traces of a bubble's goroutines.
func goroutines(bubble string) []string {
	var traces []byte
	for size := 1 << 20; size <= tracesMax; size *= 4 {
		traces = make([]byte, size)
		traces = traces[:runtime.Stack(traces, true)]
		if len(traces) < size {
			break
		}
	}
	return slices.DeleteFunc(strings.Split(string(traces), "\n\n"), func(trace string) bool {
		match := bubbleInHeader.FindStringSubmatch(trace)
		return match == nil || match[1] != bubble
	})
}

var (
	waitsForClock = regexp.MustCompile(`^goroutine .*\(durable\)`)
	waitsForOther = regexp.MustCompile(`^goroutine \d+ \[(sync\.|chan |select|IO wait|semacquire)`)
	callerPackage = regexp.MustCompile(`(?m)^[^/\s]+\.[^/\s]+/[^\s(]*?[^/.\s(]+\.[^/\s]*\(`)
)

// blockers returns the goroutines that keep the clock from advancing, or nil if one of them is still working.
func blockers(all []string) []string {
	var blocked []string
	for _, trace := range all {
		switch {
		case waitsForClock.MatchString(trace):
		case waitsForOther.MatchString(trace):
			blocked = append(blocked, trace)
		default:
			return nil
		}
	}
	return blocked
}

// neighbours returns the waiting goroutines that are in the package in which blocked is. One of them holds its mutex.
func neighbours(all []string, blocked string) []string {
	call := callerPackage.FindString(blocked)
	name := strings.LastIndexByte(call, '/') + 1
	prefix := call[:name+strings.IndexByte(call[name:], '.')+1]
	return slices.DeleteFunc(slices.Clone(all), func(trace string) bool {
		return !waitsForClock.MatchString(trace) || !strings.Contains(trace, "\n"+prefix)
	})
}

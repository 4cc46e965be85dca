package dev

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// secondInterruptAfter is the time after the first interrupt from which a second one counts: some programs send each twice.
const secondInterruptAfter = 250 * time.Millisecond

// notifyShutdown returns a context that ends with ctx, at an interrupt and when the terminal is closed. A second interrupt
// closes hurry, so that the daemons are killed. The third one ends the process. A closed terminal sends its signal
// more than once, so that signal never closes hurry.
func notifyShutdown(ctx context.Context) (_ context.Context, hurry <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	signals := make(chan os.Signal, 8)
	// The reader of our output may end early, as "head" does. SIGPIPE is ignored, so that the cluster goes on.
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGPIPE)
	if !signal.Ignored(syscall.SIGHUP) { // nohup
		signal.Notify(signals, syscall.SIGHUP)
	}
	kill, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		var first time.Time
		killing := false
		for s := range signals {
			if s == syscall.SIGPIPE {
				continue
			}
			cancel()
			switch {
			case s == syscall.SIGHUP || killing:
			case first.IsZero():
				first = time.Now()
			case time.Since(first) > secondInterruptAfter:
				killing = true
				close(kill)
				signal.Reset(os.Interrupt, syscall.SIGTERM)
			}
		}
	}()
	return ctx, kill, func() {
		signal.Stop(signals)
		close(signals)
		<-done
		cancel()
	}
}

package dev

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// secondInterruptAfter is how long after the first interrupt a second one is ignored, because some programs send each
// signal twice.
const secondInterruptAfter = 250 * time.Millisecond

// notifyShutdown returns a context that is canceled with ctx, on an interrupt, or when the terminal is closed. A second
// interrupt closes hurry, so that the daemons are killed. A third kills the process. SIGHUP never closes hurry, because
// a closing terminal sends it more than once.
func notifyShutdown(ctx context.Context) (_ context.Context, hurry <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	signals := make(chan os.Signal, 8)
	// The reader of our output may exit early, as "head" does. SIGPIPE is ignored so that the cluster keeps running.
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

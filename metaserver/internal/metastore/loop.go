package metastore

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// Loop is background work of a metaserver: a step that runs periodically, and is retried in the next period if it fails.
type Loop struct {
	// Every is the period. A step that takes longer is followed by the next one immediately.
	Every time.Duration
	// Pause replaces Every for a loop whose pace varies. It returns the time from now until the next step.
	Pause func() time.Duration
	// Wake starts a step early. It may be nil.
	Wake <-chan struct{}
	// StepFirst runs the first step immediately. Otherwise the loop begins by waiting.
	StepFirst bool
	// Step does the work. Steps never overlap.
	Step func(context.Context) error
	// Log receives the warning Failure for the first of consecutive failures. It is nil if Step cannot fail, or if its
	// failures are reported elsewhere.
	Log     *zap.Logger
	Failure string
}

// Run runs the loop until ctx is done or a step fails with a Final error, and returns that error.
func (l Loop) Run(ctx context.Context) error {
	var ticks <-chan time.Time
	if l.Pause == nil {
		ticker := time.NewTicker(l.Every)
		defer ticker.Stop()
		ticks = ticker.C
	}
	if !l.StepFirst {
		l.wait(ctx, ticks)
	}
	failing := false
	for ctx.Err() == nil {
		err := l.Step(ctx)
		if Final(err) {
			return err
		}
		if err != nil && !failing && ctx.Err() == nil && l.Log != nil {
			l.Log.Warn(l.Failure, zap.Error(err))
		}
		failing = err != nil
		l.wait(ctx, ticks)
	}
	return ctx.Err()
}

// wait returns when the next step is due or ctx is done.
func (l Loop) wait(ctx context.Context, due <-chan time.Time) {
	if l.Pause != nil {
		due = time.After(l.Pause())
	}
	select {
	case <-ctx.Done():
	case <-due:
	case <-l.Wake:
	}
}

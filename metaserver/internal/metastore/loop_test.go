package metastore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestLoopPace(t *testing.T) {
	const period = 10 * time.Second
	for _, c := range []struct {
		name   string
		loop   Loop
		takes  time.Duration
		wakeAt time.Duration
		want   []int // the seconds at which steps begin
	}{
		{name: "waits first", loop: Loop{Every: period}, want: []int{10, 20, 30}},
		{name: "steps first", loop: Loop{Every: period, StepFirst: true}, want: []int{0, 10, 20, 30}},
		{name: "the period includes the step", loop: Loop{Every: period}, takes: 3 * time.Second, want: []int{10, 20, 30}},
		{name: "slow steps", loop: Loop{Every: period}, takes: 12 * time.Second, want: []int{10, 22, 34}},
		{name: "a wake-up keeps the period", loop: Loop{Every: period}, wakeAt: 4 * time.Second, want: []int{4, 10, 20, 30}},
		{
			name: "a pause follows the step", loop: Loop{Pause: func() time.Duration { return period }, StepFirst: true},
			takes: 3 * time.Second, want: []int{0, 13, 26},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 35*time.Second)
			defer cancel()
			if c.wakeAt > 0 {
				wake := make(chan struct{}, 1)
				time.AfterFunc(c.wakeAt, func() { wake <- struct{}{} })
				c.loop.Wake = wake
			}
			began := time.Now()
			var got []int
			c.loop.Step = func(context.Context) error {
				got = append(got, int(time.Since(began).Seconds()))
				time.Sleep(c.takes)
				return io.EOF // a failure does not change the pace, and needs no Log
			}
			err := c.loop.Run(ctx)
			if !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(got, c.want) {
				t.Errorf("%s: steps at %v and %v, want %v and the context's error", c.name, got, err, c.want)
			}
		})
	}
}

func TestLoopFailures(t *testing.T) {
	first := errors.New("first")
	second := errors.New("second")
	for _, c := range []struct {
		name    string
		results []error
		cancel  bool // during the last step
		want    error
		logged  []string
	}{
		{name: "fenced", results: []error{nil, fmt.Errorf("storing: %w", ErrFenced)}, want: ErrFenced},
		{name: "unknown outcome", results: []error{errors.Join(first, ErrUnknown)}, cancel: true, want: ErrUnknown},
		{name: "interrupted", results: []error{nil, first}, cancel: true, want: context.Canceled},
		{name: "two outages", results: []error{first, second, nil, second, first, ErrFenced}, want: ErrFenced, logged: []string{"first", "second"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			left := c.results
			step := func(context.Context) error {
				if len(left) == 0 {
					t.Fatalf("%s: the loop has not ended", c.name)
				}
				err := left[0]
				left = left[1:]
				if len(left) == 0 && c.cancel {
					cancel()
				}
				return err
			}
			core, lines := observer.New(zap.DebugLevel)
			err := Loop{Every: time.Second, Step: step, Log: zap.New(core), Failure: "cannot work"}.Run(ctx)
			if !errors.Is(err, c.want) || len(left) > 0 {
				t.Errorf("%s: %v with %d steps left, want %v", c.name, err, len(left), c.want)
			}
			var logged []string
			for _, line := range lines.All() {
				if line.Level != zap.WarnLevel || line.Message != "cannot work" {
					t.Errorf("%s: logged %q at level %v", c.name, line.Message, line.Level)
				}
				logged = append(logged, fmt.Sprint(line.ContextMap()["error"]))
			}
			if !slices.Equal(logged, c.logged) {
				t.Errorf("%s: logged %q, want %q", c.name, logged, c.logged)
			}
		})
	}
}

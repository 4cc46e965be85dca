package catalog

import (
	"context"
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// A change waits for a snapshot's write barrier for up to cutWaitMax, and checks every cutPause whether it has ended.
const cutWaitMax, cutPause = 5 * time.Second, 10 * time.Millisecond

// cuttingError marks a refusal because a snapshot is being taken.
type cuttingError struct{ error }

func (e cuttingError) Unwrap() error { return e.error }

// AfterSnapshot repeats a change while it is refused only because a snapshot of its volume is being taken. A script cannot know
// when a schedule takes one.
func AfterSnapshot[T any](ctx context.Context, change func() (T, error)) (T, error) {
	for began := time.Now(); ; {
		result, err := change()
		_, cutting := errors.AsType[cuttingError](err)
		if !cutting || time.Since(began) > cutWaitMax || wait.Sleep(ctx, cutPause) != nil {
			return result, err
		}
	}
}

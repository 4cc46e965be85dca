package loop

import (
	"fmt"
	"runtime"
	"time"
)

// stacksMax bounds the stacks in a StuckError, in bytes.
const stacksMax = 1 << 20

// StuckError means that a step did not finish: its task is blocked outside the loop, or runs forever.
type StuckError struct {
	// After is the time limit of a step.
	After time.Duration
	// Stacks are the stacks of all goroutines.
	Stacks []byte
}

func (e *StuckError) Error() string {
	return fmt.Sprintf("one step takes longer than %v\n%s", e.After, e.Stacks)
}

// Watch waits until done is closed by the goroutine that runs the loop. It returns a *StuckError when one step takes
// longer than stuck in real time, after at most twice that time. Such a loop cannot be ended.
func (l *Loop) Watch(done <-chan struct{}, stuck time.Duration) error {
	look := time.NewTicker(stuck)
	defer look.Stop()
	for last := l.beat.Load(); ; {
		select {
		case <-done:
			return nil
		case <-look.C:
			beat := l.beat.Load()
			if beat == last {
				all := make([]byte, stacksMax)
				return &StuckError{After: stuck, Stacks: all[:runtime.Stack(all, true)]}
			}
			last = beat
		}
	}
}

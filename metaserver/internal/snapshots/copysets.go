package snapshots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Copysets sends the steps of cuts to the leaders of copysets.
type Copysets interface {
	// Step returns nil once a quorum has stored the step of cut n, and *UsedError or another error if the copyset
	// rejects it. It retries until ctx is done. volumes must be in ascending order.
	Step(ctx context.Context, c layout.CopysetID, step cut.Step, n uint64, volumes []layout.VolumeID) error
}

// ErrNoVersion means that a copyset rejected a KEEP or a change of base because it does not have the version.
var ErrNoVersion = errors.New("the write barrier timed out, and the copyset resumed writes")

// UsedError means that a copyset rejected a HOLD because it has seen the number before.
type UsedError struct{ Last uint64 }

func (e *UsedError) Error() string {
	return fmt.Sprintf("write barrier numbers up to %d are already used", e.Last)
}

// spread maps each copyset to the copies of a cut that it stores, in ascending order.
type spread map[layout.CopysetID][]layout.VolumeID

// add adds a copy to some copysets.
func (s spread) add(id layout.VolumeID, copysets []layout.CopysetID) {
	for _, c := range copysets {
		at, _ := slices.BinarySearch(s[c], id)
		s[c] = slices.Insert(s[c], at, id)
	}
}

// copysetError is the failure of a step at one copyset.
type copysetError struct {
	copyset layout.CopysetID
	err     error
}

func (e *copysetError) Error() string { return fmt.Sprintf("copyset %d: %v", e.copyset, e.err) }
func (e *copysetError) Unwrap() error { return e.err }

// sender returns the cut.Sender of cut n. Hosts wait until the last copyset has responded, so all are contacted
// concurrently.
func (s spread) sender(to Copysets, n uint64) cut.Sender {
	return func(ctx context.Context, step cut.Step, most time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, most)
		defer cancel()
		g, ctx := errgroup.WithContext(ctx)
		for c, volumes := range s {
			g.Go(func() error {
				if err := to.Step(ctx, c, step, n, volumes); err != nil {
					return &copysetError{c, err}
				}
				return nil
			})
		}
		return g.Wait()
	}
}

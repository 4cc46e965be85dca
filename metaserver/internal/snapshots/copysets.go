package snapshots

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Copysets sends the steps of cuts to the leaders of copysets.
type Copysets interface {
	// Step returns nil when a quorum has stored the step of cut n, and *UsedError or another error when the copyset
	// refuses. It repeats the step until ctx ends. The volumes ascend.
	Step(ctx context.Context, c layout.CopysetID, step cut.Step, n uint64, volumes []layout.VolumeID) error
}

// ErrNoVersion is the refusal of a KEEP, or of a change of a base, by a copyset that does not have the version.
var ErrNoVersion = errors.New("the cut took too long, and the copyset has let its writes go on")

// UsedError is the refusal of a HOLD whose number a copyset has seen before.
type UsedError struct{ Last uint64 }

func (e *UsedError) Error() string {
	return fmt.Sprintf("the numbers of cuts up to %d are used", e.Last)
}

// spread has the volumes of a cut in each copyset, ascending.
type spread map[layout.CopysetID][]layout.VolumeID

// add adds a volume, whose id is above all earlier ones.
func (s spread) add(m *layout.Map) {
	for _, c := range m.Copysets() {
		s[c] = append(s[c], m.Volume)
	}
}

// copysetError is the failure of a step at one copyset.
type copysetError struct {
	copyset layout.CopysetID
	err     error
}

func (e *copysetError) Error() string { return fmt.Sprintf("copyset %d: %v", e.copyset, e.err) }
func (e *copysetError) Unwrap() error { return e.err }

// sender returns the cut.Sender of cut n. Hosts wait until the last copyset has answered, so all are asked at once.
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

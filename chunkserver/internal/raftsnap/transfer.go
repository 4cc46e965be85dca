package raftsnap

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// stallMax is for how long a transfer may stand still. After the last byte the receiver still takes the bytes on
	// their way, which are 32 MiB at 64 KiB/s in the worst case. Then it makes all durable, and answers.
	stallMax = 10 * time.Minute
	// watchEvery is how often the progress of a transfer is checked.
	watchEvery = time.Second
)

// Errors of a transfer that was given up.
var (
	ErrStalled  = errors.New("images: the image makes no progress")
	ErrObsolete = errors.New("images: the image's leader leads no more")
)

// Transfer is an image on its way to a peer.
type Transfer struct {
	Peer layout.PeerID
	// Total is the size of the content when the transfer began, in bytes; Sent is how much of it has gone.
	Total int64
	Sent  atomic.Int64
}

// run calls send. It cancels send's context when Sent stands still for stallMax, or when wanted returns false: an image
// holds the log and one of few senders.
func (t *Transfer) run(ctx context.Context, clock *sched.Clock, wanted func() bool, send func(context.Context) error) error {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	watch := clock.NewTasks()
	watch.Run(func(over context.Context) {
		for sent, since := t.Sent.Load(), clock.Now(); clock.Sleep(over, watchEvery, nil) == nil; {
			if now := t.Sent.Load(); now != sent {
				sent, since = now, clock.Now()
			}
			switch {
			case !wanted():
				giveUp(ErrObsolete)
			case clock.Now()-since >= stallMax:
				giveUp(ErrStalled)
			}
		}
	})
	err := send(ctx)
	watch.Stop()
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	return err
}

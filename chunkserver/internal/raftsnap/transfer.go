package raftsnap

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// stallMax is how long a transfer may make no progress. After the last byte is sent, the receiver still has to
	// consume the bytes in flight, at worst 32 MiB at 64 KiB/s, and sync them before it responds.
	stallMax = 10 * time.Minute
	// idleMax is how long a transfer without progress keeps others waiting for its sender.
	idleMax = time.Minute
	// watchEvery is how often the progress of a transfer is checked.
	watchEvery = time.Second
)

// Reasons for aborting a transfer.
var (
	errStalled  = errors.New("raftsnap: transfer stalled")
	errObsolete = errors.New("raftsnap: sender is no longer the leader, or needs the space")
)

// Transfer is a raft snapshot in transit to a peer.
type Transfer struct {
	Peer layout.PeerID
	// Sent is the progress, in bytes.
	Sent atomic.Int64

	image *blockstore.Image
	// whole is the size of the content when the transfer began.
	whole int64
}

// Total returns the bytes to send: at first the whole content, and then what the receiver lacks of it.
func (t *Transfer) Total() int64 {
	if bytes, ok := t.image.Remaining(); ok {
		return bytes
	}
	return t.whole
}

// run calls send, and cancels its context if Sent does not advance for stallMax or wanted returns false, because a
// transfer pins the log. It calls idle repeatedly while Sent has not advanced for idleMax.
func (t *Transfer) run(ctx context.Context, clock *sched.Clock, wanted func() bool, idle func(), send func(context.Context) error) error {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	watch := clock.NewTasks()
	watch.Run(func(over context.Context) {
		for sent, since := t.Sent.Load(), clock.Now(); clock.Sleep(over, watchEvery, nil) == nil; {
			if now := t.Sent.Load(); now != sent {
				sent = now
				since = clock.Now()
			}
			switch {
			case !wanted():
				giveUp(errObsolete)
			case clock.Now()-since >= stallMax:
				giveUp(errStalled)
			case clock.Now()-since >= idleMax:
				idle()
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

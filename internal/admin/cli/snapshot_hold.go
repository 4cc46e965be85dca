package cli

import (
	"context"
	"crypto/rand"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	// holdRenewEvery is the interval at which a hold is renewed. A hold expires after 2 minutes.
	holdRenewEvery = 10 * time.Second
	// holdReleaseMax bounds the call that releases a hold. If it fails, the hold expires by itself.
	holdReleaseMax = 5 * time.Second
)

// holdingClient adds the name of a hold to each snapshot read.
type holdingClient struct {
	metav1.AdminClient
	name string
}

func (h holdingClient) ReadSnapshot(ctx context.Context, q *metav1.ReadSnapshotRequest, opts ...grpc.CallOption) (*metav1.ReadSnapshotReply, error) {
	q.Hold = h.name
	return h.AdminClient.ReadSnapshot(ctx, q, opts...)
}

// brokenPipes receives SIGPIPE, and nobody reads it. It is created here because the runtime cannot send to a channel of a
// test in virtual time.
var brokenPipes = make(chan os.Signal, 1)

// holdSnapshot protects a snapshot from deletion until release is called, even while the session is not reading.
func holdSnapshot(ctx context.Context, inv *invocation, m *metav1.Snapshot) (release func(), err error) {
	end, err := keepHold(ctx, inv, m)
	if err != nil {
		return nil, err
	}
	signal.Notify(brokenPipes, syscall.SIGPIPE) // make a closed pipe fail the write instead of killing the process before the release
	return func() {
		end()
		signal.Stop(brokenPipes)
	}, nil
}

// keepHold acquires a hold and renews it until release is called.
func keepHold(ctx context.Context, inv *invocation, m *metav1.Snapshot) (release func(), err error) {
	h := holdingClient{inv.Admin, rand.Text()}
	call := func(ctx context.Context, timeout time.Duration, release bool) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		_, err := h.ReadSnapshot(ctx, &metav1.ReadSnapshotRequest{VolumeId: m.GetVolumeId(), Cut: m.GetCut(), Release: release})
		return err
	}
	if err := call(ctx, inv.Timeout, false); err != nil {
		return nil, err
	}
	inv.Admin = h
	renewing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(holdRenewEvery)
		defer tick.Stop()
		for {
			select {
			case <-renewing.Done():
				return
			case <-tick.C:
				_ = call(renewing, holdRenewEvery, false) // the export's own calls report a persistent failure
			}
		}
	})
	return func() {
		stop()
		wg.Wait()
		_ = call(context.WithoutCancel(ctx), holdReleaseMax, true)
	}, nil
}

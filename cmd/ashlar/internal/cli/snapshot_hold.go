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
	// holdRenewEvery is the time between two renewals of a hold, which lasts for 2 minutes.
	holdRenewEvery = 10 * time.Second
	// holdReleaseMax bounds the wait for a release. If that fails, the hold expires.
	holdReleaseMax = 5 * time.Second
)

// holdingClient is a client whose reads name a hold.
type holdingClient struct {
	metav1.AdminClient
	name string
}

func (h holdingClient) ReadSnapshot(ctx context.Context, q *metav1.ReadSnapshotRequest, opts ...grpc.CallOption) (*metav1.ReadSnapshotReply, error) {
	q.Hold = h.name
	return h.AdminClient.ReadSnapshot(ctx, q, opts...)
}

// holdSnapshot keeps a snapshot from being deleted until release is called, also while the session reads nothing.
func holdSnapshot(ctx context.Context, s *session, m *metav1.Snapshot) (release func(), err error) {
	end, err := keepHold(ctx, s, m)
	if err != nil {
		return nil, err
	}
	pipe := make(chan os.Signal, 1)
	signal.Notify(pipe, syscall.SIGPIPE) // a closed pipe fails the write, and does not kill the process before the release
	return func() {
		end()
		signal.Stop(pipe)
	}, nil
}

// keepHold takes a hold and renews it until release is called. An older metaserver takes its calls for reads of nothing.
func keepHold(ctx context.Context, s *session, m *metav1.Snapshot) (release func(), err error) {
	h := holdingClient{s.Admin, rand.Text()}
	call := func(ctx context.Context, timeout time.Duration, release bool) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		_, err := h.ReadSnapshot(ctx, &metav1.ReadSnapshotRequest{VolumeId: m.GetVolumeId(), Cut: m.GetCut(), Release: release})
		return err
	}
	if err := call(ctx, s.Timeout, false); err != nil {
		return nil, err
	}
	s.Admin = h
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
				_ = call(renewing, holdRenewEvery, false) // the export's own calls report a lasting failure
			}
		}
	})
	return func() {
		stop()
		wg.Wait()
		_ = call(context.WithoutCancel(ctx), holdReleaseMax, true)
	}, nil
}

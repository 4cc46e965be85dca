package transfer

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A client is disconnected if one of its messages has taken stallMax, and another call has waited for waitMax. So a slow
// client may take any time while there is room, and a slow chunkserver never counts against a client.
const stallMax, waitMax = time.Minute, 10 * time.Second

// slots limits the calls that are served concurrently.
type slots struct {
	// taken holds a token for each call that is being served.
	taken chan struct{}
	// wanted passes the demand of a waiting call to a stalled one.
	wanted            chan struct{}
	stallMax, waitMax time.Duration
}

func newSlots() *slots {
	return &slots{taken: make(chan struct{}, callsMax), wanted: make(chan struct{}), stallMax: stallMax, waitMax: waitMax}
}

// take waits for a slot.
func (s *slots) take(ctx context.Context) error {
	patience := time.NewTimer(s.waitMax)
	defer patience.Stop()
	var wanted chan struct{}
	for {
		select {
		case s.taken <- struct{}{}:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-patience.C:
			wanted = s.wanted
		case wanted <- struct{}{}: // another call may get the slot that this frees
			wanted = nil
			patience.Reset(s.waitMax)
		}
	}
}

func (s *slots) release() { <-s.taken }

// watch runs f, which waits for the client of a call. Only closing the connection frees the data that gRPC has queued
// for a client that does not read.
func (s *slots) watch(ctx context.Context, f func() error) error {
	done := make(chan struct{})
	defer close(done)
	stalled := time.AfterFunc(s.stallMax, func() {
		select {
		case <-s.wanted:
			trust.Disconnect(ctx)
		case <-done:
		}
	})
	defer stalled.Stop()
	return f()
}

// watchedStream is the stream of a call that has a slot.
type watchedStream struct {
	grpc.ServerStream
	slots *slots
}

func (w watchedStream) SendMsg(m any) error {
	return w.slots.watch(w.Context(), func() error { return w.ServerStream.SendMsg(m) })
}

func (w watchedStream) RecvMsg(m any) error {
	return w.slots.watch(w.Context(), func() error { return w.ServerStream.RecvMsg(m) })
}

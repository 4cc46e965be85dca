package chunkclient

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/stream/streamtest"
)

// TestStreamEndPrecedesFailure: the end of a stream is reported before a request of that stream can be retried.
func TestStreamEndPrecedesFailure(t *testing.T) {
	hangUp := func(ctx context.Context, conn *stream.Conn) {
		_ = conn.Run(ctx, &streamtest.Queue{}, func([]byte) error { return errors.New("silent for too long") }, nil)
	}
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	s := stream.NewServer(lis, stream.Config{Services: map[stream.Purpose]stream.Service{stream.Chunk: {Max: 1 << 20, Serve: hangUp}}})
	wg.Go(func() { _ = s.Run(t.Context()) })

	c := NewCall()
	c.Request = chunkwire.Request{Op: chunkwire.Discard, Length: 4096, Seq: 1}
	var reportedInTime atomic.Bool
	report := sync.OnceFunc(func() { reportedInTime.Store(len(c.Done()) == 0) })
	l := NewRouter(Options{StreamEnded: report}).dial(1, lis.Addr().String(), false)
	defer l.Close()

	l.Start(c)
	<-c.Done()
	if c.Err == nil || !reportedInTime.Load() {
		t.Errorf("the call has ended with %v, and the stream's end was reported before: %v", c.Err, reportedInTime.Load())
	}
}

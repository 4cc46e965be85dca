package chunkclient

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/stream/streamtest"
)

// TestTimings: each successful read or write is reported once, with the next batch, in a field that generated code skips.
func TestTimings(t *testing.T) {
	const delay = 20 * time.Millisecond
	reports := make(chan []chunkwire.Timing, 1)
	respond := func(ctx context.Context, conn *stream.Conn) {
		var q streamtest.Queue
		_ = conn.Run(ctx, &q, func(b []byte) error {
			var own chunkwire.Requests
			generated := &chunkv1.Requests{}
			if own.Parse(b) != nil || proto.Unmarshal(b, generated) != nil || len(generated.GetTimings()) != 8*len(own.Timings) {
				t.Errorf("batch %x", b)
			}
			reports <- own.Timings
			time.Sleep(delay)
			r := &chunkv1.Response{Id: own.List[0].ID, Status: chunkv1.Status(own.List[0].Seq)}
			out, err := proto.Marshal(&chunkv1.Responses{Version: 1, Responses: []*chunkv1.Response{r}})
			q.Put(out)
			conn.Flush()
			return err
		}, nil)
	}
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	s := stream.NewServer(lis, stream.Config{Services: map[stream.Purpose]stream.Service{stream.Chunk: {Max: 1 << 20, Serve: respond}}})
	wg.Go(func() { _ = s.Run(t.Context()) })
	l := newLink(nil, lis.Addr().String(), stream.Hello{Purpose: stream.Chunk}, func() {})
	defer l.Close()
	var want *chunkwire.Timing
	var began time.Time
	for i, x := range []struct {
		request chunkwire.Request // Seq is the status of its response
		timing  *chunkwire.Timing
	}{
		{chunkwire.Request{Op: chunkwire.Write, Length: 4096, Seq: 1}, &chunkwire.Timing{Write: true}},
		{chunkwire.Request{Op: chunkwire.Read, Length: chunkwire.LargeMin, Seq: 1}, &chunkwire.Timing{Large: true}},
		{chunkwire.Request{Op: chunkwire.Write, Length: 4096, Seq: 2}, nil},
		{chunkwire.Request{Op: chunkwire.Discard, Length: 4096, Seq: 1}, nil},
		{chunkwire.Request{Op: chunkwire.Discard, Length: 4096, Seq: 1}, nil},
	} {
		c := NewCall()
		now := time.Now()
		c.Request = x.request
		l.Start(c)
		got := <-reports
		if want == nil && len(got) != 0 || want != nil && (len(got) != 1 || got[0].Write != want.Write || got[0].Large != want.Large ||
			got[0].Took < delay || got[0].Age < got[0].Took || got[0].Age > time.Since(began)) {
			t.Errorf("request %d came with %+v, want %+v", i, got, want)
		}
		<-c.Done()
		want = x.timing
		began = now
	}
}

package fetch

import (
	"context"
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// scripted is a worker that behaves as its name says.
type scripted struct {
	workerv1.UnimplementedFillServer
	name    string
	started time.Time
}

func (s *scripted) Fetch(ctx context.Context, _ *workerv1.FetchRequest) (*workerv1.FetchReply, error) {
	switch {
	case s.name == "hangs":
		<-ctx.Done()
		return nil, ctx.Err()
	case s.name == "fails", s.name == "recovers" && time.Since(s.started) < 2500*time.Millisecond:
		return nil, status.Error(codes.Unavailable, "the source is away")
	case s.name == "slow":
		time.Sleep(2500 * time.Millisecond)
	}
	return &workerv1.FetchReply{Unreadable: s.name == "damaged"}, nil
}

// newFill returns a client with fill 7 of volume 1, which has such workers.
func newFill(t *testing.T, names ...string) *Client {
	t.Helper()
	m := &metav1.Fill{Number: 7}
	for i, name := range names {
		address := fmt.Sprintf("127.0.0.1:%d", 7000+i)
		m.Workers = append(m.Workers, address)
		if name == "down" {
			continue
		}
		l, err := network.Listen(address)
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		workerv1.RegisterFillServer(server, &scripted{name: name, started: time.Now()})
		go server.Serve(l)
		t.Cleanup(server.Stop)
	}
	c := New(nil, zap.NewNop())
	t.Cleanup(c.Close)
	c.Set(1, m)
	return c
}

func expect(ctx context.Context, t *testing.T, c *Client, want volume.Fetched, took time.Duration) {
	t.Helper()
	began := time.Now()
	if got := c.Fetch(ctx, volume.Fetch{Volume: 1, Number: 7, Length: 4096}); got != want || time.Since(began) != took {
		t.Errorf("the result is %d after %v, want %d after %v", got, time.Since(began), want, took)
	}
}

func TestOrderOfWorkers(t *testing.T) {
	for _, c := range []struct {
		workers []string
		want    volume.Fetched
		took    time.Duration
	}{
		{nil, volume.FetchFailed, 0},
		{[]string{"works", "damaged"}, volume.FetchDone, 0},
		{[]string{"damaged", "works"}, volume.FetchUnreadable, 0},
		{[]string{"down", "fails", "works"}, volume.FetchDone, 0},
		{[]string{"down", "fails"}, volume.FetchFailed, 0},
		{[]string{"hangs", "hangs", "works"}, volume.FetchDone, 2 * time.Second},
		{[]string{"slow", "hangs"}, volume.FetchDone, 2500 * time.Millisecond},
		{[]string{"hangs", "recovers"}, volume.FetchDone, 3 * time.Second},
		{[]string{"hangs"}, volume.FetchFailed, callMax},
	} {
		t.Run(fmt.Sprint(c.workers), func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) { expect(t.Context(), t, newFill(t, c.workers...), c.want, c.took) })
		})
	}
}

// TestEndOfFetch: an abort and new exports end a fetch at once, and the last fill of a worker ends its connection.
func TestEndOfFetch(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		c := newFill(t, "hangs")
		ctx, abort := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, abort)
		expect(ctx, t, c, volume.FetchFailed, time.Second)

		workers := []string{"127.0.0.1:7000"}
		time.AfterFunc(time.Second, func() { c.Set(1, &metav1.Fill{Number: 7, Workers: workers}) })
		time.AfterFunc(2*time.Second, func() { c.Set(1, &metav1.Fill{Number: 8, Workers: workers}) })
		expect(t.Context(), t, c, volume.FetchFailed, 2*time.Second)
		expect(t.Context(), t, c, volume.FetchUnknown, 0)

		c.Set(1, nil)
		expect(t.Context(), t, c, volume.FetchUnknown, 0)
		if len(c.mu.workers) != 0 {
			t.Errorf("the connections %v are left", c.mu.workers)
		}
	})
}

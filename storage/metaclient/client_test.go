package metaclient

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fake is a metaserver with scripted responses.
type fake struct {
	metav1.UnimplementedAdminServer
	metav1.UnimplementedNodeServer
	address string

	mu       sync.Mutex
	active   string // if another address, calls get NotActive{active}; "-" means that none is active
	fail     []error
	hang     chan struct{}
	calls    int
	requests []string
	targets  map[string]bool
	exports  []*metav1.Exports // a stream sends each of these, and then ends
	keep     bool              // keeps the stream open
}

func serve(t *testing.T, o ...grpc.ServerOption) *fake {
	t.Helper()
	f := &fake{targets: map[string]bool{"t": true}}
	f.address = metatest.Serve(t, f, append(o, grpc.UnaryInterceptor(f.intercept))...)
	return f
}

func (f *fake) intercept(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	md, _ := metadata.FromIncomingContext(ctx)
	f.mu.Lock()
	f.calls++
	f.requests = append(f.requests, strings.Join(md.Get(RequestKey), ","))
	active, hang := f.active, f.hang
	var fail error
	if len(f.fail) > 0 {
		fail, f.fail = f.fail[0], f.fail[1:]
	}
	f.mu.Unlock()
	switch {
	case strings.Join(md.Get(ProtocolKey), ",") != "1":
		return nil, status.Error(codes.Internal, "no protocol")
	case active == "-":
		return nil, metatest.Standby("")
	case active != "":
		return nil, metatest.Standby(active)
	case hang != nil:
		<-hang
	}
	r, err := next(ctx, req)
	if fail != nil {
		return nil, fail
	}
	return r, err
}

func (f *fake) set(active string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active = active
}

func (f *fake) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.calls
}

func (f *fake) ListVolumes(context.Context, *metav1.ListVolumesRequest) (*metav1.ListVolumesReply, error) {
	return &metav1.ListVolumesReply{Volumes: []*metav1.Volume{{Name: f.address}}}, nil
}

func (f *fake) ShowTarget(context.Context, *metav1.ShowTargetRequest) (*metav1.Target, error) {
	return &metav1.Target{Iqn: "shown"}, nil
}

func (f *fake) DeleteTarget(_ context.Context, r *metav1.DeleteTargetRequest) (*metav1.DeleteTargetReply, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.targets[r.GetIqn()] {
		return nil, status.Error(codes.NotFound, "no target")
	}
	delete(f.targets, r.GetIqn())
	return &metav1.DeleteTargetReply{}, nil
}

func (f *fake) UnmapLUN(context.Context, *metav1.UnmapLUNRequest) (*metav1.Target, error) {
	return nil, status.Error(codes.NotFound, "no LUN")
}

func (f *fake) CreateVolume(context.Context, *metav1.CreateVolumeRequest) (*metav1.Volume, error) {
	return nil, status.Error(codes.AlreadyExists, "there is one")
}

func (f *fake) WatchExports(_ *metav1.WatchExportsRequest, s grpc.ServerStreamingServer[metav1.Exports]) error {
	f.mu.Lock()
	active := f.active
	list := f.exports
	keep := f.keep
	f.mu.Unlock()
	if active != "" {
		return metatest.Standby(active)
	}
	for _, e := range list {
		if err := s.Send(e); err != nil {
			return err
		}
	}
	if keep {
		<-s.Context().Done()
	}
	return status.Error(codes.Unavailable, "gone")
}

func client(t *testing.T, o Options, fakes ...*fake) *Client {
	t.Helper()
	var list []string
	for _, f := range fakes {
		list = append(list, f.address)
	}
	c, err := Dial(list, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// who makes a call and returns the address of the metaserver that served it.
func who(t *testing.T, c *Client) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, err := c.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return r.GetVolumes()[0].GetName()
}

func TestFollow(t *testing.T) {
	a, b := serve(t), serve(t)
	a.set(b.address)
	c := client(t, Options{}, a) // the client learns b's address from a
	if got := who(t, c); got != b.address {
		t.Errorf("%s answered, want %s", got, b.address)
	}
	who(t, c)
	if a.count() != 1 {
		t.Errorf("the standby was asked %d times, want once", a.count())
	}
	// The active metaserver steps down, and the other takes over.
	b.set(a.address)
	a.set("")
	if got := who(t, c); got != a.address {
		t.Errorf("%s answered, want %s", got, a.address)
	}
}

func TestNobody(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := serve(t), serve(t)
		a.set("-")
		b.set("-")
		c := client(t, Options{}, a, b)
		ctx, cancel := context.WithTimeout(t.Context(), 700*time.Millisecond)
		defer cancel()
		_, err := c.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{})
		if status.Code(err) != codes.DeadlineExceeded || !strings.Contains(err.Error(), "is etcd reachable?") {
			t.Errorf("got %v", err)
		}
		if a.count() == 0 || b.count() == 0 || a.count()+b.count() > 30 {
			t.Errorf("asked %d and %d times", a.count(), b.count())
		}
		// Each names the other as active. The client must not spin.
		a.set(b.address)
		b.set(a.address)
		before := a.count() + b.count()
		ctx, cancel = context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		if _, err = c.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("got %v", err)
		}
		if n := a.count() + b.count() - before; n > 60 {
			t.Errorf("asked %d times in half a second", n)
		}
	})
}

func TestHanging(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := serve(t), serve(t)
		hang := make(chan struct{})
		defer close(hang)
		a.hang = hang
		c := client(t, Options{AttemptTimeout: 200 * time.Millisecond}, a, b)
		if got := who(t, c); got != b.address {
			t.Errorf("%s answered", got)
		}
		if got := who(t, c); got != b.address || a.count() > 2 { // the first call, and a probe
			t.Errorf("the hanging one was asked %d times", a.count())
		}
	})
}

// slowDelete is how long DeleteVolume takes.
const slowDelete = 1500 * time.Millisecond

func (*fake) DeleteVolume(ctx context.Context, _ *metav1.DeleteVolumeRequest) (*metav1.DeleteVolumeReply, error) {
	select {
	case <-time.After(slowDelete):
		return &metav1.DeleteVolumeReply{}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// TestSlow: a call outlasts the attempt timeout at a metaserver that responds to probes.
func TestSlow(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		c := client(t, Options{AttemptTimeout: slowDelete / 3}, serve(t))
		if _, err := c.Admin().DeleteVolume(t.Context(), &metav1.DeleteVolumeRequest{}); err != nil {
			t.Error(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), slowDelete*2/3)
		defer cancel()
		_, err := c.Admin().DeleteVolume(ctx, &metav1.DeleteVolumeRequest{})
		if !errors.As(err, new(*UnfinishedError)) || status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("after the deadline: %v", err)
		}
	})
}

func (*fake) ShowAwaited(context.Context, *metav1.ShowAwaitedRequest) (*metav1.ShowAwaitedReply, error) {
	return &metav1.ShowAwaitedReply{Awaited: "repository offsite"}, nil
}

// TestTimeoutNamesCause: a call that waits for something else does not blame the metaserver, even before the first probe.
func TestTimeoutNamesCause(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		c := client(t, Options{AttemptTimeout: time.Minute}, serve(t))
		ctx, cancel := context.WithTimeout(t.Context(), slowDelete-100*time.Millisecond)
		defer cancel()
		_, err := c.Admin().DeleteVolume(ctx, &metav1.DeleteVolumeRequest{})
		if e, ok := errors.AsType[*UnfinishedError](err); !ok || e.Awaited != "repository offsite" {
			t.Errorf("after the deadline: %v", err)
		}
	})
}

// TestTimeoutOfNamedCall: the metaserver knows a call by the name that its caller chose. A question with that name would
// count as another attempt of the call.
func TestTimeoutOfNamedCall(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		checkNames := func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			name := metadata.ValueFromIncomingContext(ctx, RequestKey)[0]
			if q, ok := req.(*metav1.ShowAwaitedRequest); ok && (q.GetRequest() != "own" || name == "own") {
				t.Errorf("the call %s asks about %s", name, q.GetRequest())
			}
			return next(ctx, req)
		}
		c := client(t, Options{AttemptTimeout: time.Minute}, serve(t, grpc.ChainUnaryInterceptor(checkNames)))
		ctx, cancel := context.WithTimeout(t.Context(), slowDelete-100*time.Millisecond)
		defer cancel()
		_, err := c.Admin().DeleteVolume(metadata.AppendToOutgoingContext(ctx, RequestKey, "own"), &metav1.DeleteVolumeRequest{})
		if e, ok := errors.AsType[*UnfinishedError](err); !ok || e.Awaited != "repository offsite" {
			t.Errorf("after the deadline: %v", err)
		}
	})
}

// TestProbesHaveTheCallsToken: the console adds its visitor's token to each call, and a closed cluster refuses a probe
// without one.
func TestProbesHaveTheCallsToken(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		needToken := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if token := metadata.ValueFromIncomingContext(ctx, "authorization"); len(token) != 1 {
				t.Errorf("%s has the tokens %q", info.FullMethod, token)
			}
			return next(ctx, req)
		}
		f := serve(t, grpc.ChainUnaryInterceptor(needToken))
		c := client(t, Options{AttemptTimeout: slowDelete / 3}, f)
		ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer secret", RequestKey, "own")
		if _, err := c.Admin().DeleteVolume(ctx, &metav1.DeleteVolumeRequest{}); err != nil {
			t.Fatal(err)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if probes := f.requests[1:]; len(probes) == 0 || strings.Contains(strings.Join(probes, " "), "own") {
			t.Errorf("the requests have the ids %q", f.requests)
		}
	})
}

// Reserve waits for a copyset without a quorum.
func (*fake) Reserve(ctx context.Context, _ *metav1.ReserveRequest) (*metav1.ReserveReply, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (*fake) ShowReservations(context.Context, *metav1.ShowReservationsRequest) (*metav1.VolumeReservations, error) {
	return nil, status.Error(codes.NotFound, "there is no volume 0")
}

// TestWaiting: a call that waits for a copyset does not make the client leave the active metaserver, because the next one may be
// dead.
func TestWaiting(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := serve(t), serve(t)
		b.set(a.address)
		c := client(t, Options{AttemptTimeout: 50 * time.Millisecond}, a, b)
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if _, err := c.Node().Reserve(ctx, &metav1.ReserveRequest{}); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("got %v", err)
		}
		if a.count() < 2 || b.count() > 0 {
			t.Errorf("the active one was asked %d times, the other one %d times", a.count(), b.count())
		}
	})
}

// TestWaitsLeaveRoom: a metaserver limits the concurrent calls on a connection. Other calls still succeed, however many are waiting
// for copysets.
func TestWaitsLeaveRoom(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := serve(t, grpc.MaxConcurrentStreams(waitsMax+1))
		c := client(t, Options{AttemptTimeout: time.Hour}, a) // no attempt frees its stream by timing out
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		for range 3 * waitsMax {
			wg.Go(func() { _, _ = c.Node().Reserve(ctx, &metav1.ReserveRequest{}) })
		}
		soon, stop := context.WithTimeout(ctx, time.Minute)
		defer stop()
		for a.count() < waitsMax && soon.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		for range 20 {
			if _, err := c.Admin().ListVolumes(soon, &metav1.ListVolumesRequest{}); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestReasonIsKept: if the deadline expires during an attempt, the error includes the result of the previous attempt.
func TestReasonIsKept(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := serve(t), serve(t)
		a.set("-")
		hang := make(chan struct{})
		defer close(hang)
		b.hang = hang
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := client(t, Options{}, a, b).Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{})
		if status.Code(err) != codes.DeadlineExceeded || !strings.Contains(err.Error(), a.address+" was asked last: it is a standby") {
			t.Errorf("got %v", err)
		}
	})
}

func TestDown(t *testing.T) {
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	gone := l.Addr().String()
	l.Close()
	b := serve(t)
	c, err := Dial([]string{gone, b.address}, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got := who(t, c); got != b.address {
		t.Errorf("%s answered", got)
	}
}

// TestRefusal: a permanent error is returned without a retry.
func TestRefusal(t *testing.T) {
	a := serve(t)
	c := client(t, Options{}, a)
	_, err := c.Admin().CreateVolume(t.Context(), &metav1.CreateVolumeRequest{})
	if status.Code(err) != codes.AlreadyExists || a.count() != 1 {
		t.Errorf("got %v after %d calls", err, a.count())
	}
	a.fail = []error{status.Error(codes.FailedPrecondition, "mapped")}
	if _, err = c.Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err = c.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); status.Code(err) != codes.Canceled {
		t.Errorf("got %v", err)
	}
}

// TestLostAnswer: a deletion whose response was lost succeeds on the retry. All attempts of a call have the same name.
func TestLostAnswer(t *testing.T) {
	a := serve(t)
	c := client(t, Options{}, a)
	a.fail = []error{status.Error(codes.Unavailable, "lost")}
	if _, err := c.Admin().DeleteTarget(t.Context(), &metav1.DeleteTargetRequest{Iqn: "t"}); err != nil {
		t.Errorf("deleting: %v", err)
	}
	if len(a.requests) != 2 || a.requests[0] != a.requests[1] || len(a.requests[0]) != 32 {
		t.Errorf("requests %q", a.requests)
	}
	if _, err := c.Admin().DeleteTarget(t.Context(), &metav1.DeleteTargetRequest{Iqn: "t"}); status.Code(err) != codes.NotFound {
		t.Errorf("deleting what is not there: %v", err)
	}
	a.fail = []error{status.Error(codes.Unavailable, "lost")}
	if r, err := c.Admin().UnmapLUN(t.Context(), &metav1.UnmapLUNRequest{Iqn: "t"}); err != nil || r.GetIqn() != "shown" {
		t.Errorf("unmapping: %v, %v", r, err)
	}
}

func TestWatch(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := serve(t), serve(t)
		a.exports = []*metav1.Exports{{Revision: 1}, {Revision: 3}}
		b.exports = []*metav1.Exports{{Revision: 2}, {Revision: 4}}
		c := client(t, Options{}, a, b)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var got []int64
		enough := errors.New("enough")
		err := c.WatchExports(ctx, 1, func(e *metav1.Exports) error {
			got = append(got, e.GetRevision())
			if e.GetRevision() == 3 {
				a.set(b.address)
			}
			if e.GetRevision() == 4 {
				return enough
			}
			return nil
		})
		if !errors.Is(err, enough) {
			t.Errorf("got %v", err)
		}
		for i, r := range got {
			if i > 0 && r < got[i-1] {
				t.Errorf("revisions %v", got)
			}
		}
		ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		b.set("-")
		a.set("-")
		if err := c.WatchExports(ctx, 1, func(*metav1.Exports) error { return nil }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

// TestWatchLeaves: when the active metaserver hangs and another takes over, the stream of exports follows the heartbeats to the new
// one.
func TestWatchLeaves(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := serve(t), serve(t)
		hang := make(chan struct{})
		defer close(hang)
		a.hang = hang
		a.keep = true
		a.exports = []*metav1.Exports{{Revision: 1}}
		b.keep = true
		b.exports = []*metav1.Exports{{Revision: 2}}
		b.set(a.address)
		c := client(t, Options{}, a, b)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			if _, err := c.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); err != nil {
				t.Error(err)
			}
		})
		enough := errors.New("enough")
		var began time.Time
		err := c.WatchExports(ctx, 1, func(e *metav1.Exports) error {
			if e.GetRevision() == 2 {
				return enough
			}
			began = time.Now()
			b.set("")
			return nil
		})
		if !errors.Is(err, enough) {
			t.Errorf("got %v", err)
		}
		t.Logf("it took %v", time.Since(began).Round(time.Millisecond))
	})
}

func TestDial(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		if _, err := Dial(nil, Options{}); !errors.Is(err, ErrNoAddress) {
			t.Errorf("got %v", err)
		}
		for _, bad := range []string{"", "host", "a:b:c"} {
			if _, err := Dial([]string{bad}, Options{}); err == nil {
				t.Errorf("%q was taken", bad)
			}
		}
		c, err := Dial([]string{"a:1", "a:1"}, Options{})
		if err != nil || len(c.Addresses()) != 1 {
			t.Errorf("%v, %v", c, err)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if _, err := c.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); status.Code(err) != codes.Canceled || ctx.Err() != nil {
			t.Errorf("after closing: %v", err)
		}
	})
}

// TestGate: the gate is called before each attempt, and its error ends the call.
func TestGate(t *testing.T) {
	a := serve(t)
	a.set("-")
	closed := errors.New("closed")
	passed := 0
	_, err := client(t, Options{}, a).Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{}, Gate(func(context.Context) error {
		if passed == 2 {
			return closed
		}
		passed++
		return nil
	}))
	if !errors.Is(err, closed) || a.count() != 2 {
		t.Errorf("%v after %d attempts, want the error of the gate after 2", err, a.count())
	}
}

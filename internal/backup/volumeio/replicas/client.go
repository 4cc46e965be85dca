// Package replicas reads and compares the versions of volumes on the chunkservers. A version never changes, so any
// replica can serve it, and followers are tried first. Metaservers and workers share this package.
package replicas

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// NoChunk is the next chunk when none is left.
const NoChunk = ^uint32(0)

const (
	// silenceMax is how long a call waits for a chunkserver that responds to no call at all.
	silenceMax = 3 * time.Second
	// avoidFor is how long an unresponsive chunkserver is tried last.
	avoidFor = 30 * time.Second
	// replyBytesMax bounds a response, in bytes.
	replyBytesMax = 64 << 20
	// callsMax bounds the concurrent calls of one Parallel.
	callsMax = 128
	// window is the flow-control window of a connection and its calls, and bufferSize its read buffer, in bytes.
	window, bufferSize = 16 << 20, 256 << 10
	// reconnectMax is the longest delay between two attempts to connect.
	reconnectMax = 2 * time.Second
)

// Options configure a Client.
type Options struct {
	// Identity is nil in an open cluster.
	Identity *trust.Identity
	// Where returns the addresses of a copyset's replicas, with the leader last.
	Where func(layout.CopysetID) []string
	// CallMax bounds a call to a chunkserver that is slow, but responds to other calls.
	CallMax time.Duration
	// Share returns the percentage of the time in which steps may use a copyset whose hosts are busy. If it is nil, steps do
	// not pause, and the chunkservers delay their responses instead.
	Share func(layout.CopysetID) uint32
	// Dial overrides options of the connections. Only tests set it.
	Dial []grpc.DialOption
}

// Client calls the Versions service of chunkservers. It is safe for concurrent use.
type Client struct {
	o Options
	// buffers holds the frames that gRPC receives, and the data of reads that span stripes.
	buffers bulkcodec.Pool
	mu      struct {
		sync.Mutex
		servers map[string]*server
	}
}

// server is the connection to one chunkserver.
type server struct {
	chunkv1.VersionsClient
	address string
	conn    *grpc.ClientConn
	// responded is the time of the last successful call, and timedOut that of the last timeout.
	responded, timedOut instant
	pace                pace
}

// silent reports whether a call has timed out recently.
func (s *server) silent() bool { return s.timedOut.age() < avoidFor }

// instant is a time that is safe for concurrent use. The zero value is long ago.
type instant struct{ at atomic.Pointer[time.Time] }

func (i *instant) set() { i.at.Store(new(time.Now())) }

func (i *instant) age() time.Duration {
	if at := i.at.Load(); at != nil {
		return time.Since(*at)
	}
	return time.Since(time.Time{})
}

// Call is a call to one replica.
type Call func(context.Context, chunkv1.VersionsClient) error

// serverCall is a Call that has access to the connection.
type serverCall func(context.Context, *server) error

func (f Call) on(ctx context.Context, s *server) error { return f(ctx, s) }

// New returns a Client. It connects to a chunkserver on first use.
func New(o Options) *Client {
	r := &Client{o: o}
	r.mu.servers = map[string]*server{}
	return r
}

// Close closes all connections. No other call may be in progress or follow.
func (r *Client) Close() {
	for _, s := range r.mu.servers {
		_ = s.conn.Close() // nothing is lost
	}
}

func (r *Client) server(address string) (*server, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.mu.servers[address]; s != nil {
		return s, nil
	}
	retry := backoff.DefaultConfig
	retry.BaseDelay = reconnectMax / 10
	retry.MaxDelay = reconnectMax
	options := append(r.o.Identity.DialOptions(trust.Chunkserver),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(replyBytesMax)), experimental.WithBufferPool(&r.buffers),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: 2 * silenceMax}),
		grpc.WithInitialWindowSize(window), grpc.WithInitialConnWindowSize(window), grpc.WithReadBufferSize(bufferSize))
	conn, err := grpc.NewClient("passthrough:///"+address, append(options, r.o.Dial...)...)
	if err != nil {
		return nil, err
	}
	s := &server{VersionsClient: chunkv1.NewVersionsClient(conn), address: address, conn: conn}
	r.mu.servers[address] = s
	return s, nil
}

// order returns the addresses of a copyset's replicas in the order in which to try them.
func (r *Client) order(c layout.CopysetID) (addresses []string) {
	var last []string
	all := r.o.Where(c)
	if len(all) > 2 && c%2 == 1 { // spread the load across the followers
		all = slices.Concat(all[1:2], all[:1], all[2:])
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range all {
		if s := r.mu.servers[a]; s != nil && s.silent() {
			last = append(last, a)
		} else {
			addresses = append(addresses, a)
		}
	}
	return append(addresses, last...)
}

// call is callServer for an address.
func (r *Client) call(ctx context.Context, address string, f serverCall) error {
	s, err := r.server(address)
	if err != nil {
		return err
	}
	return r.callServer(ctx, s, f)
}

// callServer calls f with one chunkserver. A busy chunkserver responds late, but steadily, so the call times out early
// only if no other call succeeds meanwhile.
func (r *Client) callServer(ctx context.Context, s *server, f serverCall) (err error) {
	inner, cancel := context.WithTimeout(ctx, r.o.CallMax)
	defer cancel()
	var watch func()
	watch = func() {
		if left := silenceMax - s.responded.age(); left > 0 && inner.Err() == nil {
			time.AfterFunc(left, watch)
		} else {
			cancel()
		}
	}
	defer time.AfterFunc(silenceMax, watch).Stop()
	switch err = f(inner, s); {
	case err == nil:
		s.responded.set()
	case ctx.Err() == nil && (inner.Err() != nil || status.Code(err) == codes.DeadlineExceeded):
		s.timedOut.set()
		return status.Errorf(codes.DeadlineExceeded, "the chunkserver at %s is not responding", s.address)
	}
	return err
}

// UnavailableError means that no replica of a copyset has served a call.
type UnavailableError struct {
	Copyset layout.CopysetID
	// Tried is the number of replicas that were called. Missing of them do not have the version.
	Tried, Missing int
	// Last is the error of the last one.
	Last error
}

func (e *UnavailableError) Error() string {
	if e.Tried > 0 && e.Missing == e.Tried {
		return fmt.Sprintf("the replicas of copyset %d that respond do not have the snapshot. Either they are lagging (ashlar copyset show %[1]d), "+
			"or it was deleted, perhaps before the metadata was restored", e.Copyset)
	}
	return fmt.Sprintf("no replica of copyset %d can serve the snapshot: see ashlar copyset show %[1]d. Last error: %s", e.Copyset, status.Convert(e.Last).Message())
}

// Damaged reports whether a read has failed on all replicas, and on the last one because of damaged data.
func Damaged(err error) bool {
	e, ok := errors.AsType[*UnavailableError](err)
	return ok && status.Code(e.Last) == codes.DataLoss
}

// Ask calls f with each replica of a copyset in turn, until f returns nil. Otherwise it returns an *UnavailableError, or
// the error of ctx.
func (r *Client) Ask(ctx context.Context, c layout.CopysetID, f Call) error {
	return r.ask(ctx, c, f.on)
}

func (r *Client) ask(ctx context.Context, c layout.CopysetID, f serverCall) error {
	failure := &UnavailableError{Copyset: c, Last: errors.New("its chunkservers are down")}
	addresses := r.order(c)
	if urgent(ctx) {
		addresses = slices.Clone(r.o.Where(c))
		slices.Reverse(addresses)
	}
	for _, address := range addresses {
		failure.Last = r.call(ctx, address, f)
		if failure.Last == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		failure.Tried++
		if status.Code(failure.Last) == codes.NotFound {
			failure.Missing++
		}
	}
	return failure
}

// AskLeader calls f with each replica of a copyset in turn, and reports whether the leader has responded.
func (r *Client) AskLeader(ctx context.Context, c layout.CopysetID, f Call) bool {
	for _, address := range slices.Backward(r.o.Where(c)) {
		if r.call(ctx, address, f.on) == nil {
			return true
		}
	}
	return false
}

// Parallel calls f concurrently for 0 to n-1. The first error cancels the other calls.
func Parallel(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(callsMax)
	for i := range n {
		g.Go(func() error { return f(ctx, i) })
	}
	return g.Wait()
}

// BadReply returns the error for a chunkserver's response that does not match the request.
func BadReply(format string, args ...any) error {
	return fmt.Errorf("invalid response: "+format, args...)
}

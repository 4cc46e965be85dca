package metaclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/exports"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Protocol is the version of the control protocol that this package implements.
const Protocol = "1"

// The gRPC metadata keys of each call.
const (
	// ProtocolKey carries Protocol.
	ProtocolKey = "ashlar-protocol"
	// RequestKey carries 32 hexadecimal digits that identify a call across its retries.
	RequestKey = "ashlar-request"
	// VolumeKey is optional, and may be repeated. It carries "ID NAME": the call is refused if the name belongs to another volume.
	VolumeKey = "ashlar-volume"
)

// MetaserversKey is the key in the gRPC trailer of a response under which the active metaserver lists all metaservers.
const MetaserversKey = "ashlar-metaservers"

// AdminTimeout bounds an administration call whose context has no deadline.
const AdminTimeout = 15 * time.Second

// Limits.
const (
	// addressesMax limits a client's addresses from each source.
	addressesMax = 16
	// hopsMax limits how many NotActive redirects in a row a call follows without backoff.
	hopsMax = 3
	// messageMax limits a received message, in bytes. It has to fit all exports of a large cluster.
	messageMax = 64 << 20
)

// Bounds of the backoff between attempts of a call.
const (
	pauseMin = 50 * time.Millisecond
	pauseMax = time.Second
)

// ErrNoAddress is returned by Dial when it is given nothing to connect to.
var ErrNoAddress = errors.New("metaclient: no metaserver address given")

// Options configure a Client. The zero value is usable.
type Options struct {
	// Log receives failover events at debug and info level. If nil, nothing is logged.
	Log *zap.Logger
	// AttemptTimeout bounds an attempt at a metaserver that responds to nothing, so that a hung one does not use up the
	// call's whole deadline. An attempt continues while its metaserver responds to other calls or to probes. The default
	// is 4 s.
	AttemptTimeout time.Duration
	// Identity authenticates the caller to the metaservers. If nil, connections do not use TLS.
	Identity *trust.Identity
	// Stored makes the client also use the addresses in the directory of Identity, and notice when they change.
	Stored bool
	// TLSOnly treats all addresses like learned ones: if Identity knows a certificate authority, none is used in plaintext.
	TLSOnly bool
	// DialOptions are added to those of every connection.
	DialOptions []grpc.DialOption
}

// Client sends calls to the active metaserver. It is safe for concurrent use.
type Client struct {
	log      *zap.Logger
	attempt  time.Duration
	dial     []grpc.DialOption
	id       *trust.Identity
	stored   bool
	tlsOnly  bool
	started  atomic.Bool   // set by the first call
	level    atomic.Uint32 // set by CheckLevel
	distrust distrust
	waits    chan struct{} // semaphore for calls that wait for copysets
	seeking  chan struct{} // held while a call searches for the active metaserver

	mu struct {
		sync.Mutex
		addresses addresses
		conns     map[string]*grpc.ClientConn
		// current is the address to try first.
		current string
		// active is the address that last responded as the active metaserver, and answer is when.
		active string
		answer time.Time
		// silent is an address that has not responded since the time in since.
		silent string
		since  time.Time
		closed bool
	}
}

// Dial returns a client of the metaservers at addresses, each HOST:PORT. It connects lazily, so it fails only if the
// addresses are invalid, or if there are neither given nor stored ones.
func Dial(addresses []string, o Options) (*Client, error) {
	c := &Client{
		log: o.Log, attempt: o.AttemptTimeout, id: o.Identity, stored: o.Stored, tlsOnly: o.TLSOnly,
		waits: make(chan struct{}, waitsMax), seeking: make(chan struct{}, 1),
	}
	if c.log == nil {
		c.log = zap.NewNop()
	}
	if c.attempt <= 0 {
		c.attempt = 4 * time.Second
	}
	c.dial = slices.Concat(o.Identity.DialOptions(trust.Metaserver), []grpc.DialOption{
		grpc.WithContextDialer(c.connect),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           grpcbackoff.Config{BaseDelay: pauseMin, Multiplier: 1.6, Jitter: 0.2, MaxDelay: pauseMax},
			MinConnectTimeout: 2 * time.Second,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 4 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageMax)),
	}, o.DialOptions)
	for _, a := range addresses {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return nil, fmt.Errorf("metaclient: %q is not HOST:PORT: %w", a, err)
		}
	}
	given := trust.HostPorts(addresses)
	if len(given) > addressesMax {
		return nil, fmt.Errorf("metaclient: %d addresses given, the limit is %d", len(given), addressesMax)
	}
	c.mu.conns = map[string]*grpc.ClientConn{}
	c.mu.addresses.given = given
	all := c.Addresses()
	if len(all) == 0 {
		return nil, ErrNoAddress
	}
	c.mu.current = all[0]
	return c, nil
}

// Close closes all connections. Calls in flight fail with codes.Canceled.
func (c *Client) Close() error {
	c.mu.Lock()
	conns := c.mu.conns
	c.mu.conns = nil
	c.mu.closed = true
	c.mu.Unlock()
	var errs []error
	for _, conn := range conns {
		errs = append(errs, conn.Close())
	}
	return errors.Join(errs...)
}

// Admin returns the administration service. A call follows the active metaserver until it gets a response or its
// context is done. Without a deadline it times out after AdminTimeout. The gRPC status error then says which metaserver
// was tried last and why it did not respond. A list without a limit is fetched in pages.
func (c *Client) Admin() metav1.AdminClient {
	return metav1.NewAdminClient(c.Conn())
}

// Conn returns the connection underlying Admin, for proxies that forward other clients' calls.
func (c *Client) Conn() grpc.ClientConnInterface {
	return pager{&follower{c: c, timeout: AdminTimeout, settle: true}}
}

// Trust returns the service for machines, users and the audit log. Its calls follow the active metaserver, as for
// Admin.
func (c *Client) Trust() metav1.TrustClient {
	return metav1.NewTrustClient(c.Conn())
}

// Scrub returns the chunkservers' scrub service, forwarded by the active metaserver. A call fails with codes.Aborted if
// the chunkserver does not respond.
func (c *Client) Scrub() chunkv1.ScrubClient {
	return chunkv1.NewScrubClient(&follower{c: c, timeout: AdminTimeout})
}

// Node returns the service for chunkservers and gateways. A call follows the active metaserver until it gets a response
// or its context is done, so give it a deadline. The service's WatchExports stream ends on failover;
// Client.WatchExports reconnects. A gateway cannot register, and a worker gets no work, until CheckLevel succeeds.
func (c *Client) Node() metav1.NodeClient {
	return metav1.NewNodeClient(&follower{c: c})
}

// errClosed is returned by calls on a closed client.
var errClosed = status.Error(codes.Canceled, "metaclient: the client is closed")

// conn returns the current address and its connection.
func (c *Client) conn() (string, *grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	addr := c.mu.current
	conn, err := c.connToLocked(addr)
	return addr, conn, err
}

// connTo returns the connection to an address.
func (c *Client) connTo(addr string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.connToLocked(addr)
}

func (c *Client) connToLocked(addr string) (*grpc.ClientConn, error) {
	if c.mu.closed {
		return nil, errClosed
	}
	if conn := c.mu.conns[addr]; conn != nil {
		return conn, nil
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, c.dial...)
	if err == nil {
		c.mu.conns[addr] = conn
	}
	return conn, err
}

// WatchExports calls f with everything that gateways export: immediately, and again after each change. It runs until
// ctx is done or f fails, and returns that error. It reconnects to the active metaserver, also when the previous one
// hangs and other calls discover its successor.
//
// Calls to f do not overlap, and their revisions never decrease. f must not modify its argument.
func (c *Client) WatchExports(ctx context.Context, gateway uint64, f func(*metav1.Exports) error) error {
	var seen int64
	pauses := backoff.ExponentialBackOff{InitialInterval: pauseMin, MaxInterval: pauseMax, Multiplier: 2}
	for {
		got, err := c.watchOnce(ctx, gateway, &seen, f)
		var stop *stopError
		if errors.As(err, &stop) {
			return stop.err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if got {
			pauses.Reset()
		}
		c.log.Debug("exports: the stream ended, connecting again", zap.Error(err))
		if err := sleep(ctx, pauses.NextBackOff()); err != nil {
			return err
		}
	}
}

// stopError wraps an error returned by the watcher's callback.
type stopError struct{ err error }

func (e *stopError) Error() string { return e.err.Error() }

// watchOnce reads one stream to its end, and reports whether it received anything.
func (c *Client) watchOnce(ctx context.Context, gateway uint64, seen *int64, f func(*metav1.Exports) error) (bool, error) {
	c.start(ctx)
	addr, conn, err := c.conn()
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	since := time.Now()
	wg.Go(func() { c.leave(ctx, addr, since, func() {}, cancel) })
	q := &metav1.WatchExportsRequest{Gateway: gateway, Differences: true, Level: uint32(level.Newest)}
	stream, err := metav1.NewNodeClient(conn).WatchExports(outgoing(ctx, newRequestID()), q)
	if err != nil {
		c.redirect(addr, err)
		return false, err
	}
	got := false
	set := exports.Set{}
	for {
		m, err := stream.Recv()
		if err != nil {
			c.redirect(addr, err)
			return got, err
		}
		got = true
		e := set.Add(m)
		if e == nil || e.GetRevision() < *seen {
			continue
		}
		*seen = e.GetRevision()
		if err := f(e); err != nil {
			return true, &stopError{err}
		}
	}
}

// redirect chooses the address to try after addr returned err.
func (c *Client) redirect(addr string, err error) bool {
	if c.follow(addr, activeOf(err)) {
		return true
	}
	c.next(addr)
	return false
}

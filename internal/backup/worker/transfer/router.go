package transfer

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/keepalive"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// connectTimeout bounds the attempt to connect to candidatesMax workers at once. A firewall may drop the packets.
	connectTimeout, candidatesMax = 3 * time.Second, 8
	// avoidFor is how long a worker that has failed is not used. A transfer without a worker looks for one as often.
	avoidFor = time.Minute
)

// route is where the calls of a transfer go. worker is nil for the metaserver.
type route struct {
	worker *worker
	ticket string
	// final is set if there is no point in looking for a worker again.
	final bool
}

// worker is the connection to a worker.
type worker struct {
	address string
	conn    *grpc.ClientConn
	// dialError is the last failure to connect.
	dialError atomic.Pointer[error]
}

// router chooses the route of a transfer.
type router struct {
	o ClientOptions
	// choosing holds a token while the route is chosen.
	choosing chan struct{}
	fallback sync.Once
	mu       struct {
		sync.Mutex
		route route
		// chosen is when route was chosen, or zero if it has to be chosen again.
		chosen time.Time
		// failures has the time of each worker's last failure, and reason describes the latest.
		failures map[string]time.Time
		reason   string
	}
}

func newRouter(o ClientOptions) *router {
	r := &router{o: o, choosing: make(chan struct{}, 1)}
	r.mu.failures = map[string]time.Time{}
	return r
}

func (r *router) close() { r.mu.route.worker.close() }

func (w *worker) close() {
	if w != nil {
		_ = w.conn.Close() // its calls are repeated elsewhere
	}
}

// current returns the route, which it first chooses if necessary.
func (r *router) current(ctx context.Context) (route, error) {
	select {
	case r.choosing <- struct{}{}:
		defer func() { <-r.choosing }()
	case <-ctx.Done():
		return route{}, ctx.Err()
	}
	r.mu.Lock()
	now, chosen := r.mu.route, r.mu.chosen
	r.mu.Unlock()
	if !chosen.IsZero() && (now.worker != nil || now.final || time.Since(chosen) < avoidFor) {
		return now, nil
	}
	next, reason, err := r.choose(ctx, now.worker)
	if err != nil {
		return route{}, err
	}
	r.mu.Lock()
	r.mu.route = next
	r.mu.chosen = time.Now()
	reason = cmp.Or(r.mu.reason, reason)
	r.mu.Unlock()
	if next.worker != now.worker {
		now.worker.close() // only now, so that the calls which this interrupts do not count as failures of the route
	}
	if next.worker == nil {
		r.fallback.Do(func() { r.o.Fallback(reason) })
	}
	return next, nil
}

// refused makes the next call get a new ticket, unless another call has done that.
func (r *router) refused(ticket string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.route.ticket == ticket {
		r.mu.chosen = time.Time{}
	}
}

// failed makes the next call leave a worker, unless another call has done that.
func (r *router) failed(w *worker, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.route.worker == w {
		r.mu.chosen = time.Time{}
		r.mu.failures[w.address] = time.Now()
		r.mu.reason = reason
	}
}

func (r *router) hadWorker() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.failures) > 0
}

func (r *router) avoids(address string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.mu.failures[address]) < avoidFor
}

// choose returns a route with a new ticket, to the same worker if possible. For the metaserver, it returns the reason.
func (r *router) choose(ctx context.Context, same *worker) (next route, reason string, err error) {
	if r.o.NoWorkers != "" {
		return route{final: true}, r.o.NoWorkers, nil
	}
	a, err := r.open(ctx)
	if err != nil {
		return route{}, "", err
	}
	next.ticket = string(a.GetTicket())
	addresses := slices.DeleteFunc(a.GetWorkers(), r.avoids)
	switch {
	case same != nil && slices.Contains(addresses, same.address):
		next.worker = same
	case len(addresses) == 0:
		reason = "no worker is available (see ashlar worker list)"
	default:
		next.worker, reason = connect(ctx, r.o.Identity, addresses[:min(len(addresses), candidatesMax)])
		next.final = next.worker == nil && !r.hadWorker() // probably a firewall
	}
	if ctx.Err() != nil && next.worker == nil {
		return route{}, "", ctx.Err()
	}
	return next, reason, nil
}

// open gets a ticket. The empty read or write before it has the same errors and audit entry as one with data.
func (r *router) open(ctx context.Context) (*metav1.OpenTransferReply, error) {
	ctx, cancel := context.WithTimeout(ctx, r.o.Timeout)
	defer cancel()
	var err error
	if r.o.Cut != 0 {
		_, err = r.o.Admin.ReadSnapshot(ctx, &metav1.ReadSnapshotRequest{VolumeId: r.o.Volume, Cut: r.o.Cut})
	} else {
		_, err = r.o.Admin.WriteImport(ctx, &metav1.WriteImportRequest{VolumeId: r.o.Volume})
	}
	if err != nil {
		return nil, err
	}
	return r.o.Admin.OpenTransfer(ctx, &metav1.OpenTransferRequest{VolumeId: r.o.Volume, Cut: r.o.Cut})
}

// connect returns the first of the workers that can be reached, or else why the first one cannot.
func connect(ctx context.Context, id *trust.Identity, addresses []string) (found *worker, reason string) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var candidates []*worker
	for _, address := range addresses {
		w, err := dial(id, address)
		if err != nil {
			reason = cmp.Or(reason, fmt.Sprintf("the address %s of a worker is invalid (%v)", address, err))
			continue
		}
		candidates = append(candidates, w)
	}
	for _, w := range candidates {
		if found == nil && w.ready(ctx) {
			found = w
			continue
		}
		cause := "no response"
		if err := w.dialError.Load(); err != nil {
			cause = (*err).Error()
		}
		reason = cmp.Or(reason, fmt.Sprintf("the worker at %s cannot be reached (%s)", w.address, cause))
		w.close()
	}
	return found, reason
}

// dial starts connecting to a worker. It does not use Identity.DialOptions, which would send the user's token.
func dial(id *trust.Identity, address string) (w *worker, err error) {
	w = &worker{address: address}
	dialer := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := id.DialTLS(ctx, &net.Dialer{}, address, trust.Worker)
		if err != nil {
			w.dialError.Store(&err)
			return nil, err
		}
		return conn.Batched(), nil
	}
	w.conn, err = grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(dialer), callOptions(), experimental.WithBufferPool(&bulkcodec.Pool{}),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the dialer has set up TLS
		grpc.WithInitialWindowSize(messageMax), grpc.WithInitialConnWindowSize(connectionWindow),
		grpc.WithReadBufferSize(bufferSize), grpc.WithWriteBufferSize(bufferSize), grpc.WithDisableRetry(),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingEvery, Timeout: pingTimeout}))
	if err != nil {
		return nil, err
	}
	w.conn.Connect()
	return w, nil
}

// ready waits for the outcome of the first attempt to connect.
func (w *worker) ready(ctx context.Context) bool {
	for {
		state := w.conn.GetState()
		if state == connectivity.Ready || state == connectivity.TransientFailure || !w.conn.WaitForStateChange(ctx, state) {
			return state == connectivity.Ready
		}
	}
}

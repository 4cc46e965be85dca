package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

const (
	// refreshTimeout limits how long a command waits for a refresh of the reservations. After that it is checked
	// against the cached ones.
	refreshTimeout = time.Second
	// readTimeout limits the wait of a PERSISTENT RESERVE IN, and of a change before it is sent. A host aborts a
	// command that takes too long. If the abort fails, it resets the logical unit, which ends the I/O of all hosts.
	readTimeout = 10 * time.Second
	// queueMax limits the requests queued for the metaserver. Further ones are dropped, and it then takes a reset to
	// end the SPC-2 reservations that they would have released.
	queueMax = 4096
	// retryPause is the delay between attempts to reach the metaserver.
	retryPause = 500 * time.Millisecond
	// requestLen is the length of a request id, in bytes.
	requestLen = 16
)

// reserver sends reservation changes to the active metaserver.
type reserver struct {
	node    metav1.NodeClient
	gateway func() uint64
	log     *zap.Logger
	// unit returns the logical unit of a volume, or nil. port returns this gateway's relative target port.
	unit func(layout.VolumeID) *lu.Unit
	port func() uint16
	// access returns the access generation under which a volume is served. fences holds the fences that a reset
	// completes.
	access   func(layout.VolumeID) layout.AccessGeneration
	fences   *fences
	kick     chan struct{}
	inflight inflightChanges
	// applying is held for reading while a response changes a logical unit, and for writing during a handover.
	applying sync.RWMutex

	mu struct {
		sync.Mutex
		// exported is closed and replaced whenever exports have been applied.
		exported chan struct{}
		// outdatedAt is when a command last waited in vain for a new access generation, or zero if exports have arrived since.
		outdatedAt time.Time
		// queue holds each volume's unconfirmed requests, oldest first, and count is their total. sending marks the
		// volumes whose queues are being sent.
		queue   map[layout.VolumeID][]*queuedRequest
		count   int
		sending map[layout.VolumeID]bool
	}
}

// queuedRequest is a request that must reach the metaserver: the release of an SPC-2 reservation, a logical unit reset,
// or the withdrawal of another request. All attempts carry the same id, so that it takes effect once.
type queuedRequest struct {
	message *metav1.ReserveRequest
	// begun is set once the message may be in flight. dequeued is closed when the request leaves the queue.
	begun    bool
	dequeued chan struct{}
	// then, if not nil, is called when the request leaves the queue.
	then func()
	// onComplete is called when a reset is complete. requestedAt is when the reset was first requested.
	onComplete  []func()
	requestedAt time.Time
}

func newReserver(node metav1.NodeClient, gateway func() uint64, log *zap.Logger) *reserver {
	r := &reserver{node: node, gateway: gateway, log: log, kick: make(chan struct{}, 1)}
	r.unit = func(layout.VolumeID) *lu.Unit { return nil }
	r.port = func() uint16 { return 0 }
	r.mu.exported = make(chan struct{})
	r.access = func(layout.VolumeID) layout.AccessGeneration { return layout.DeletedAccess }
	r.fences = &fences{}
	r.mu.queue = map[layout.VolumeID][]*queuedRequest{}
	r.mu.sending = map[layout.VolumeID]bool{}
	return r
}

// run sends the queued requests until ctx ends: in order for each volume, and in parallel across volumes.
func (r *reserver) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		r.mu.Lock()
		for id := range r.mu.queue {
			if !r.mu.sending[id] {
				r.mu.sending[id] = true
				wg.Go(func() { r.sendQueued(ctx, id, &wg) })
			}
		}
		r.mu.Unlock()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.kick:
		}
	}
}

// sendQueued sends a volume's requests until its queue is empty or ctx ends. Follow-up work runs in wg.
func (r *reserver) sendQueued(ctx context.Context, id layout.VolumeID, wg *sync.WaitGroup) {
	for {
		r.mu.Lock()
		list := r.mu.queue[id]
		if len(list) == 0 || ctx.Err() != nil {
			delete(r.mu.sending, id)
			r.mu.Unlock()
			return
		}
		e := list[0]
		e.begun = true
		r.mu.Unlock()
		if e.onComplete != nil {
			r.sendReset(ctx, e, wg)
		} else {
			r.persist(ctx, e.message)
		}
		if ctx.Err() == nil {
			r.remove(id, e)
		}
	}
}

// remove removes e from the head of the queue.
func (r *reserver) remove(id layout.VolumeID, e *queuedRequest) {
	r.mu.Lock()
	r.mu.queue[id] = r.mu.queue[id][1:]
	r.mu.count--
	if len(r.mu.queue[id]) == 0 {
		delete(r.mu.queue, id)
	}
	r.mu.Unlock()
	close(e.dequeued)
	if e.then != nil {
		e.then()
	}
}

// persist retries a request until the metaserver accepts or rejects it, or ctx ends. A request that fails permanently
// is dropped, because it would block all later ones.
func (r *reserver) persist(ctx context.Context, m *metav1.ReserveRequest) {
	for ctx.Err() == nil {
		_, _, err := r.send(ctx, m)
		switch {
		case err == nil || errors.Is(err, backend.ErrAccessRevoked):
			return
		case isPermanent(err):
			r.log.Warn("the metaserver rejected a queued reservation request, dropping it", zap.Uint64("volume", m.GetVolume()),
				zap.String("initiator", m.GetNexus().GetInitiator()), zap.Uint32("action", m.GetAction()), zap.Error(err))
			return
		}
		r.log.Debug("queued reservation request failed", zap.Uint64("volume", m.GetVolume()), zap.Error(err))
		_ = wait.Sleep(ctx, retryPause)
	}
}

// isPermanent reports whether every retry of a failed call would also fail.
func isPermanent(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.ResourceExhausted, codes.Unimplemented:
		return true
	}
	return false
}

// releaseLegacy queues the release of an SPC-2 reservation. It does not block.
func (r *reserver) releaseLegacy(id layout.VolumeID, q *reservation.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queueLocked(id, &queuedRequest{message: r.message(id, q)})
}

// queueLocked appends e to the queue unless the queue is full. Withdrawals are always accepted. A change starts only
// when its volume's queue is empty, so their number is bounded by the number of concurrent commands.
func (r *reserver) queueLocked(id layout.VolumeID, e *queuedRequest) {
	if r.mu.count >= queueMax && e.then == nil {
		r.log.Warn("too many reservation requests are queued for the metaserver, dropping one", zap.Uint64("volume", uint64(id)))
		return
	}
	e.dequeued = make(chan struct{})
	r.mu.queue[id] = append(r.mu.queue[id], e)
	r.mu.count++
	wait.Signal(r.kick)
}

// hasQueued reports whether a request for a volume is queued.
func (r *reserver) hasQueued(id layout.VolumeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.queue[id]) > 0
}

// flush waits until the requests now queued for a volume have been sent.
func (r *reserver) flush(ctx context.Context, id layout.VolumeID) error {
	r.mu.Lock()
	list := r.mu.queue[id]
	r.mu.Unlock()
	if len(list) == 0 {
		return nil
	}
	select {
	case <-list[len(list)-1].dequeued:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// changeWith is change with options for the call to the metaserver.
func (r *reserver) changeWith(ctx context.Context, id layout.VolumeID, q *reservation.Request, opts ...grpc.CallOption) (reservation.Status, *backend.Reservations, error) {
	if err := r.flush(ctx, id); err != nil {
		return 0, nil, err
	}
	w, err := r.inflight.Begin(ctx, backendKey{id, backend.BoundName(q.Nexus.Initiator, q.Binding)})
	if err != nil {
		return 0, nil, err
	}
	m := r.message(id, q)
	r.inflight.setMessage(w, m)
	st, now, err := r.send(ctx, m, opts...)
	if err != nil && ctx.Err() != nil { // the request may be in flight
		r.withdraw(m, func() { r.inflight.End(w) })
	} else {
		r.inflight.End(w)
	}
	return st, now, err
}

// withdraw asks the metaserver not to execute m, and calls then when m has taken effect or never will. It does not
// block.
func (r *reserver) withdraw(m *metav1.ReserveRequest, then func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queueLocked(layout.VolumeID(m.GetVolume()), &queuedRequest{then: then, message: withdrawalOf(m)})
}

func withdrawalOf(m *metav1.ReserveRequest) *metav1.ReserveRequest {
	return &metav1.ReserveRequest{
		Gateway: m.GetGateway(), Volume: m.GetVolume(), Nexus: m.GetNexus(), Action: uint32(reservation.Withdraw), Request: m.GetRequest(),
		Binding: m.GetBinding(),
	}
}

// message builds the message for a request, with a unique id.
func (r *reserver) message(id layout.VolumeID, q *reservation.Request) *metav1.ReserveRequest {
	m := reserveRequest(q)
	m.Binding = q.Binding
	m.Gateway = r.gateway()
	m.Volume = uint64(id)
	m.Request = make([]byte, requestLen)
	_, _ = rand.Read(m.Request) // never returns an error: it crashes the process instead
	return m
}

// send retries a change until there is a response or ctx ends. All attempts carry the same id, so that it takes effect
// once.
func (r *reserver) send(ctx context.Context, m *metav1.ReserveRequest, opts ...grpc.CallOption) (reservation.Status, *backend.Reservations, error) {
	var reply *metav1.ReserveReply
	err := r.retry(ctx, func(ctx context.Context) (err error) {
		reply, err = r.node.Reserve(ctx, m, opts...)
		return err
	})
	if err != nil {
		return 0, nil, err
	}
	now, err := newReservations(reply.GetReservations())
	if err != nil {
		return 0, nil, err
	}
	r.apply(ctx, layout.VolumeID(m.GetVolume()), now)
	return reservation.Status(reply.GetStatus()), now, nil
}

// read returns the current reservations of a volume for an initiator that may use it.
func (r *reserver) read(ctx context.Context, q *metav1.ShowReservationsRequest) (*backend.Reservations, error) {
	id := layout.VolumeID(q.GetVolume())
	if err := r.flush(ctx, id); err != nil {
		return nil, err
	}
	var reply *metav1.VolumeReservations
	err := r.retry(ctx, func(ctx context.Context) (err error) {
		reply, err = r.node.ShowReservations(ctx, q)
		return err
	})
	if err != nil {
		return nil, err
	}
	now, err := newReservations(reply)
	if err != nil {
		return nil, err
	}
	r.apply(ctx, id, now)
	return now, nil
}

// apply passes new reservations to the logical unit.
func (r *reserver) apply(ctx context.Context, id layout.VolumeID, now *backend.Reservations) {
	if u := r.unit(id); u != nil {
		r.checkReset(ctx, id, u, now)
		r.applying.RLock()
		defer r.applying.RUnlock()
		u.SetReservations(now)
	}
}

// known returns the reservations that a volume's commands are checked against, or nil if it is not exported.
func (r *reserver) known(id layout.VolumeID) *backend.Reservations {
	if u := r.unit(id); u != nil {
		return u.Reservations()
	}
	return nil
}

// setExported signals that exports have been applied.
func (r *reserver) setExported() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.outdatedAt = time.Time{}
	close(r.mu.exported)
	r.mu.exported = make(chan struct{})
}

// nextExports returns a channel that is closed when the next exports have been applied.
func (r *reserver) nextExports() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.exported
}

// awaitExports waits until a volume's commands can be bound to an access generation, or ctx ends. A generation that was
// raised by a mapping change arrives with the exports.
func (r *reserver) awaitExports(ctx context.Context, id layout.VolumeID, access uint64) {
	for {
		exported := r.nextExports()
		if now := r.known(id); now == nil || now.Access >= access {
			return
		}
		select {
		case <-exported:
		case <-ctx.Done():
			return
		}
	}
}

// retry retries a call that gets no response, until ctx ends.
func (r *reserver) retry(ctx context.Context, call func(context.Context) error) error {
	for {
		err := call(ctx)
		switch status.Code(err) {
		case codes.OK:
			return nil
		case codes.FailedPrecondition, codes.NotFound:
			return fmt.Errorf("%w: %w", backend.ErrAccessRevoked, err)
		case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		default:
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if wait.Sleep(ctx, retryPause) != nil {
			return context.Cause(ctx)
		}
	}
}

// Reserve implements backend.Reserver. The change is sent and retried only while its initiator passes the liveness
// check.
//
// Once sent, a change may be stored at any later time, so its command cannot end without a response. Reserve therefore
// first checks with a read that the metaserver and etcd are responding. Until then the command can end with BUSY.
func (b *volumeBackend) Reserve(ctx context.Context, q *reservation.Request) (reservation.Status, error) {
	if st, ok, err := b.repeat(ctx, q); ok || err != nil {
		return st, err
	}
	if _, err := b.readOrBusy(ctx, &metav1.ShowReservationsRequest{BeforeChange: true}); err != nil {
		return 0, err
	}
	st, now, err := b.owner.reserver.changeWith(ctx, b.volume, b.bound(q), metaclient.Gate(b.owner.prove))
	if err != nil {
		return 0, err
	}
	b.adoptAccess(now)
	b.setInForce(now)
	return st, nil
}

// readOrBusy is like read, but fails with backend.ErrBusy after readTimeout.
func (b *volumeBackend) readOrBusy(ctx context.Context, q *metav1.ShowReservationsRequest) (*backend.Reservations, error) {
	ask, cancel := context.WithTimeoutCause(ctx, readTimeout, backend.ErrBusy)
	defer cancel()
	return b.read(ask, q)
}

// read fetches the reservations. It sets the volume, the initiator and the binding in q.
func (b *volumeBackend) read(ctx context.Context, q *metav1.ShowReservationsRequest) (*backend.Reservations, error) {
	q.Volume = uint64(b.volume)
	q.Initiator, q.Binding = backend.SplitBoundName(b.initiator)
	now, err := b.owner.reserver.read(ctx, q)
	if err != nil {
		return nil, err
	}
	b.adoptAccess(now)
	return now, nil
}

// Refresh implements backend.Reserver. Only one command reads at a time. Its result, or its failure, applies to all
// commands that were waiting when it started.
func (b *volumeBackend) Refresh(ctx context.Context, seen *backend.Reservations) error {
	b.mu.Lock()
	began := b.mu.refreshes
	b.mu.Unlock()
	select {
	case b.refreshing <- struct{}{}:
		defer func() { <-b.refreshing }()
	case <-ctx.Done():
		return nil
	}
	exported := b.owner.reserver.nextExports()
	known := b.owner.reserver.known(b.volume)
	b.mu.Lock()
	over := known != seen || b.mu.refreshes != began
	if !over {
		b.mu.refreshes++
	}
	b.mu.Unlock()
	if over {
		return nil
	}
	rejected := b.rejected.Swap(false)
	ask, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	now, err := b.read(ask, &metav1.ShowReservationsRequest{})
	switch {
	case errors.Is(err, backend.ErrAccessRevoked):
		return backend.ErrAccessRevoked
	case err != nil:
		<-ask.Done() // the command is checked against the cached reservations and may be retried immediately
		if rejected && ctx.Err() == nil {
			b.owner.reserver.setOutdated(exported)
		}
	default:
		b.owner.reserver.awaitExports(ask, b.volume, now.Access)
	}
	return nil
}

// Reset implements backend.Reserver.
func (b *volumeBackend) Reset(q *reservation.Request, done func()) {
	b.owner.reserver.reset(b.volume, b.bound(q), done)
}

// EndLegacy implements backend.Reserver.
func (b *volumeBackend) EndLegacy(q *reservation.Request) {
	b.owner.reserver.releaseLegacy(b.volume, q)
}

// adoptAccess adopts the access generation of reservations under which the metaserver still admits the initiator. Each
// command stays bound to the generation that it was checked under, which may be older.
func (b *volumeBackend) adoptAccess(now *backend.Reservations) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.access = max(b.mu.access, layout.AccessGeneration(now.Access))
	if b.mu.handle != nil {
		b.mu.handle.SetAccess(b.mu.access)
	}
}

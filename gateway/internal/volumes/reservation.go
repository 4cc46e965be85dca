package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// refreshTimeout bounds how long a command waits for a refresh of the reservations. After that the command is
	// judged by the known ones.
	refreshTimeout = time.Second
	// readPatience bounds the wait of a PERSISTENT RESERVE IN, and that of a change before it is sent. A host aborts a command
	// that takes too long. If the abort fails it resets the logical unit, and that ends the reads and writes of all hosts.
	readPatience = 10 * time.Second
	// endsMax bounds the ends of SPC-2 reservations that wait for the metaserver. Further ends are dropped, and a
	// reset has to end those reservations.
	endsMax = 4096
	// retryPause is the time between two attempts to reach the metaserver.
	retryPause = 500 * time.Millisecond
	// requestLen is the length of the name of a request, in bytes.
	requestLen = 16
)

// reserver asks the active metaserver for changes of reservations.
type reserver struct {
	node    metav1.NodeClient
	gateway func() uint64
	log     *zap.Logger
	// unit returns the logical unit of a volume, nil if there is none; port returns the relative target port of this gateway.
	unit func(layout.VolumeID) *lu.Unit
	port func() uint16
	// access returns the access generation under which a volume is served. fences holds the fences that a reset ends.
	access func(layout.VolumeID) layout.AccessGeneration
	fences *fences
	// erasures learn of a change before the logical unit does.
	erasures *erasures
	kick     chan struct{}
	inflight inflightChanges

	mu struct {
		sync.Mutex
		// exported is closed and replaced each time that exports were applied.
		exported chan struct{}
		// ends are the ends that the metaserver has not confirmed, oldest first, and count is their number. sending
		// holds the volumes whose ends are being sent.
		ends    map[layout.VolumeID][]*end
		count   int
		sending map[layout.VolumeID]bool
	}
}

// end is a message that the metaserver must get: the end of an SPC-2 reservation, a reset of a logical unit, or the
// withdrawal of a request. All attempts carry one name, so that the metaserver acts once.
type end struct {
	message *metav1.ReserveRequest
	// begun: the message may be on its way. off is closed when the end has left the queue.
	begun bool
	off   chan struct{}
	// then, if not nil, is called when the end has left the queue.
	then func()
	// answers are called when a reset may be answered; asked is the time of the first request for it.
	answers []func()
	asked   time.Time
}

func newReserver(node metav1.NodeClient, gateway func() uint64, log *zap.Logger) *reserver {
	r := &reserver{node: node, gateway: gateway, log: log, kick: make(chan struct{}, 1)}
	r.unit = func(layout.VolumeID) *lu.Unit { return nil }
	r.port, r.erasures = func() uint16 { return 0 }, newErasures()
	r.mu.exported = make(chan struct{})
	r.access, r.fences = func(layout.VolumeID) layout.AccessGeneration { return layout.DeletedAccess }, &fences{}
	r.mu.ends, r.mu.sending = map[layout.VolumeID][]*end{}, map[layout.VolumeID]bool{}
	return r
}

// run sends the ends until ctx ends. The ends of one volume are sent in order, those of different volumes in parallel.
func (r *reserver) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		r.mu.Lock()
		for id := range r.mu.ends {
			if !r.mu.sending[id] {
				r.mu.sending[id] = true
				wg.Go(func() { r.sendEnds(ctx, id, &wg) })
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

// sendEnds sends the ends of a volume until there are none, or ctx ends. Follow-up work runs in wg.
func (r *reserver) sendEnds(ctx context.Context, id layout.VolumeID, wg *sync.WaitGroup) {
	for {
		r.mu.Lock()
		list := r.mu.ends[id]
		if len(list) == 0 || ctx.Err() != nil {
			delete(r.mu.sending, id)
			r.mu.Unlock()
			return
		}
		e := list[0]
		e.begun = true
		r.mu.Unlock()
		if e.answers != nil {
			r.sendReset(ctx, e, wg)
		} else {
			r.persist(ctx, e.message)
		}
		if ctx.Err() == nil {
			r.remove(id, e)
		}
	}
}

// remove removes e, the first end, from the queue.
func (r *reserver) remove(id layout.VolumeID, e *end) {
	r.mu.Lock()
	r.mu.ends[id] = r.mu.ends[id][1:]
	r.mu.count--
	if len(r.mu.ends[id]) == 0 {
		delete(r.mu.ends, id)
	}
	r.mu.Unlock()
	close(e.off)
	if e.then != nil {
		e.then()
	}
}

// persist sends an end until the metaserver accepts or refuses it, or ctx ends. An end that will always be refused
// is given up, because it would block all later ones.
func (r *reserver) persist(ctx context.Context, m *metav1.ReserveRequest) {
	for ctx.Err() == nil {
		_, _, err := r.send(ctx, m)
		switch {
		case err == nil || errors.Is(err, backend.ErrAccessRevoked):
			return
		case refusedForGood(err):
			r.log.Warn("the end of a reservation is refused and given up", zap.Uint64("volume", m.GetVolume()),
				zap.String("initiator", m.GetNexus().GetInitiator()), zap.Uint32("action", m.GetAction()), zap.Error(err))
			return
		}
		r.log.Debug("end of a reservation", zap.Uint64("volume", m.GetVolume()), zap.Error(err))
		_ = sleep(ctx, retryPause)
	}
}

// refusedForGood reports whether a failed call would fail at every repetition.
func refusedForGood(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.ResourceExhausted, codes.Unimplemented:
		return true
	}
	return false
}

// end queues the end of an SPC-2 reservation for the metaserver. It does not block.
func (r *reserver) end(id layout.VolumeID, q *reservation.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queueLocked(id, &end{message: r.message(id, q)})
}

// queueLocked appends e to the queue, unless the queue is full. A withdrawal always has a place. A change begins only when the
// queue of its volume is empty. So there are at most as many withdrawals as commands that ran at once.
func (r *reserver) queueLocked(id layout.VolumeID, e *end) {
	if r.mu.count >= endsMax && e.then == nil {
		r.log.Warn("too many ends of reservations wait for the metaserver", zap.Uint64("volume", uint64(id)))
		return
	}
	e.off = make(chan struct{})
	r.mu.ends[id] = append(r.mu.ends[id], e)
	r.mu.count++
	select {
	case r.kick <- struct{}{}:
	default:
	}
}

// flush waits until the queued ends of a volume were sent.
func (r *reserver) flush(ctx context.Context, id layout.VolumeID) error {
	r.mu.Lock()
	list := r.mu.ends[id]
	r.mu.Unlock()
	if len(list) == 0 {
		return nil
	}
	select {
	case <-list[len(list)-1].off:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// change requests a change, after the queued ends, and returns the resulting reservations.
func (r *reserver) change(ctx context.Context, id layout.VolumeID, q *reservation.Request) (reservation.Status, *backend.Reservations, error) {
	return r.changeWith(ctx, id, q)
}

// changeWith is change with options for the call to the metaserver.
func (r *reserver) changeWith(ctx context.Context, id layout.VolumeID, q *reservation.Request, opts ...grpc.CallOption) (reservation.Status, *backend.Reservations, error) {
	if err := r.flush(ctx, id); err != nil {
		return 0, nil, err
	}
	w, err := r.inflight.Begin(ctx, backendKey{id, q.Nexus.Initiator})
	if err != nil {
		return 0, nil, err
	}
	m := r.message(id, q)
	st, now, err := r.send(ctx, m, opts...)
	if err != nil && ctx.Err() != nil { // the request may be on its way
		r.withdraw(m, func() { r.inflight.End(w) })
	} else {
		r.inflight.End(w)
	}
	return st, now, err
}

// withdraw tells the metaserver not to carry out m. It calls then when m has taken effect or never will. It does not block. A
// metaserver of the previous release does not know the call; then is called as soon as it has answered.
func (r *reserver) withdraw(m *metav1.ReserveRequest, then func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queueLocked(layout.VolumeID(m.GetVolume()), &end{then: then, message: &metav1.ReserveRequest{
		Gateway: m.GetGateway(), Volume: m.GetVolume(), Nexus: m.GetNexus(), Action: uint32(reservation.Withdraw), Request: m.GetRequest(),
	}})
}

// message makes the message of a request, with a unique name.
func (r *reserver) message(id layout.VolumeID, q *reservation.Request) *metav1.ReserveRequest {
	m := reserveRequest(q)
	m.Gateway, m.Volume, m.Request = r.gateway(), uint64(id), make([]byte, requestLen)
	_, _ = rand.Read(m.Request) // never fails: it ends the process instead
	return m
}

// send requests a change until there is an answer or ctx ends. All attempts carry one name, so that the change is made once.
func (r *reserver) send(ctx context.Context, m *metav1.ReserveRequest, opts ...grpc.CallOption) (reservation.Status, *backend.Reservations, error) {
	var reply *metav1.ReserveReply
	err := r.ask(ctx, func(ctx context.Context) (err error) {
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
	r.learn(ctx, layout.VolumeID(m.GetVolume()), now)
	return reservation.Status(reply.GetStatus()), now, nil
}

// read returns the current reservations of a volume for an initiator that may use it.
func (r *reserver) read(ctx context.Context, q *metav1.ShowReservationsRequest) (*backend.Reservations, error) {
	id := layout.VolumeID(q.GetVolume())
	if err := r.flush(ctx, id); err != nil {
		return nil, err
	}
	var reply *metav1.VolumeReservations
	err := r.ask(ctx, func(ctx context.Context) (err error) {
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
	r.learn(ctx, id, now)
	return now, nil
}

// learn passes new reservations to the logical unit.
func (r *reserver) learn(ctx context.Context, id layout.VolumeID, now *backend.Reservations) {
	r.erasures.learn(id, now.State)
	if u := r.unit(id); u != nil {
		r.judge(ctx, id, u, now)
		u.SetReservations(now)
	}
}

// known returns the reservations by which commands for a volume are judged, nil if the volume is not exported.
func (r *reserver) known(id layout.VolumeID) *backend.Reservations {
	if u := r.unit(id); u != nil {
		return u.Reservations()
	}
	return nil
}

// setExported signals that exports were applied.
func (r *reserver) setExported() {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.mu.exported)
	r.mu.exported = make(chan struct{})
}

// awaitExports waits until commands for a volume can be bound to an access generation, or ctx ends. A generation
// that rose because of mappings arrives with the exports.
func (r *reserver) awaitExports(ctx context.Context, id layout.VolumeID, access uint64) {
	for {
		r.mu.Lock()
		exported := r.mu.exported
		r.mu.Unlock()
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

// ask repeats an unanswered call as long as ctx lives.
func (r *reserver) ask(ctx context.Context, call func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, attachAttempt)
		err := call(attempt)
		cancel()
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
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(retryPause):
		}
	}
}

// Reserve implements backend.Reserver. The change is sent, and repeated, only while its initiator is proven to want it.
//
// A change that was sent may be stored at any later time, so its command can not end without an answer. Reserve therefore
// sends the change only after the metaserver and etcd have answered a question. Until then the command can end with BUSY.
func (b *volumeBackend) Reserve(ctx context.Context, q *reservation.Request) (reservation.Status, error) {
	if _, err := b.readOrBusy(ctx, &metav1.ShowReservationsRequest{BeforeChange: true}); err != nil {
		return 0, err
	}
	st, now, err := b.owner.reserver.changeWith(ctx, b.volume, q, metaclient.Gate(b.owner.prove))
	if err != nil {
		return 0, err
	}
	b.judged(now)
	return st, nil
}

// Reservations implements backend.Reserver.
func (b *volumeBackend) Reservations(ctx context.Context) (*backend.Reservations, error) {
	return b.readOrBusy(ctx, &metav1.ShowReservationsRequest{InForce: true})
}

// readOrBusy is read, and ends with backend.ErrBusy after readPatience.
func (b *volumeBackend) readOrBusy(ctx context.Context, q *metav1.ShowReservationsRequest) (*backend.Reservations, error) {
	ask, cancel := context.WithTimeoutCause(ctx, readPatience, backend.ErrBusy)
	defer cancel()
	return b.read(ask, q)
}

// read reads the reservations. It sets the volume and the initiator of q.
func (b *volumeBackend) read(ctx context.Context, q *metav1.ShowReservationsRequest) (*backend.Reservations, error) {
	q.Volume, q.Initiator = uint64(b.volume), b.initiator
	now, err := b.owner.reserver.read(ctx, q)
	if err != nil {
		return nil, err
	}
	b.judged(now)
	return now, nil
}

// Refresh implements backend.Reserver. One command reads at a time. Its result, or its failure, serves all commands
// that were waiting when it began.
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
	ask, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	now, err := b.read(ask, &metav1.ShowReservationsRequest{})
	switch {
	case errors.Is(err, backend.ErrAccessRevoked):
		return backend.ErrAccessRevoked
	case err != nil:
		<-ask.Done() // the command is judged by the known reservations, and may be repeated at once
	default:
		b.owner.reserver.awaitExports(ask, b.volume, now.Access)
	}
	return nil
}

// Reset implements backend.Reserver.
func (b *volumeBackend) Reset(q *reservation.Request, done func()) {
	b.owner.reserver.reset(b.volume, q, done)
}

// EndLegacy implements backend.Reserver.
func (b *volumeBackend) EndLegacy(q *reservation.Request) { b.owner.reserver.end(b.volume, q) }

// judged adopts the access generation of reservations under which the metaserver still admits the initiator. Each
// command stays bound to the generation by which it was judged, which may be an earlier one.
func (b *volumeBackend) judged(now *backend.Reservations) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.access = max(b.mu.access, layout.AccessGeneration(now.Access))
	if b.mu.handle != nil {
		b.mu.handle.SetAccess(b.mu.access)
	}
}

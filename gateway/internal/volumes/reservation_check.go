package volumes

import (
	"context"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// A check is a command that reads the reservations or repeats them. A failover cluster sends checks every few seconds, so
// they must not depend on a metaserver.
//
// Invariant: once any host has been notified of a change that takes a right, a registration or the reservation from another
// nexus, no check that arrives later is answered from an earlier state.
//
//  1. Such a change is stored with a higher access generation (reservation.Result.Narrowed).
//  2. A host is notified of a state only when it is in force: all copysets of the volume have the generation of its last such
//     change. The metaserver waits for that, and so does confirmed.
//  3. Without a metaserver, a check is answered only after a copyset has accepted the generation of the state. By 1 and 2,
//     no host had been notified of a later such change when the check arrived. Any one copyset proves that.
//
// DESIGN.md ("Checks without a metaserver") covers the other changes, moves and restores.

const (
	// confirmAfter is how long a check waits for the metaserver before it also asks the copysets.
	confirmAfter = 500 * time.Millisecond
	// countTimeout limits the wait for the metaserver to count an identical registration.
	countTimeout = time.Second
)

// Reservations implements backend.Reserver.
func (b *volumeBackend) Reservations(ctx context.Context) (*backend.Reservations, error) {
	now, _, err := b.check(ctx)
	return now, err
}

// check returns reservations that are in force. cached means that they are not from the metaserver.
func (b *volumeBackend) check(ctx context.Context) (now *backend.Reservations, cached bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var confirmed *backend.Reservations
	var confirming sync.WaitGroup
	confirming.Go(func() {
		if wait.Sleep(ctx, confirmAfter) != nil {
			return
		}
		if confirmed = b.confirmed(ctx); confirmed != nil {
			cancel()
		}
	})
	now, err = b.readOrBusy(ctx, &metav1.ShowReservationsRequest{InForce: true})
	cancel()
	confirming.Wait()
	switch {
	case err == nil:
		b.setInForce(now)
	case confirmed != nil:
		return confirmed, true, nil
	}
	return now, false, err
}

// confirmed returns the cached reservations if the copysets confirm them, and otherwise nil.
func (b *volumeBackend) confirmed(ctx context.Context) *backend.Reservations {
	now, placement, inForce := b.cached()
	if now == nil {
		return nil
	}
	ask := b.owner.client.EnforceAccess
	if inForce {
		ask = b.owner.client.ConfirmAccess
	}
	if ask(ctx, placement, layout.AccessGeneration(now.Access)) != nil {
		return nil
	}
	b.setInForce(now)
	return now
}

// cached returns the reservations that a check may be answered from, or nil. Unless they are known to be in force, they are
// those of the exports, so that placement has all copysets that may lack their generation.
func (b *volumeBackend) cached() (now *backend.Reservations, placement *layout.Map, inForce bool) {
	b.owner.mu.Lock()
	exported, ok := b.owner.mu.volumes[b.volume]
	b.owner.mu.Unlock()
	r := b.owner.reserver
	if !ok || r.inflight.has(b.backendKey) { // the initiator's own change may be stored without a new generation
		return nil, nil, false
	}
	b.mu.Lock()
	last := b.mu.inForce
	closed := b.mu.closeErr != nil
	b.mu.Unlock()
	now = exported.Reservations
	if last != nil && last.Supersedes(now) {
		now = last
	}
	releasing := now.State.Legacy != nil && r.hasQueued(b.volume)
	known := r.known(b.volume)
	if closed || releasing || known == nil || known.Supersedes(now) {
		return nil, nil, false
	}
	return now, exported.Placement, last != nil && last.Access == now.Access
}

// setInForce records reservations that are in force, and under which the initiator has access.
func (b *volumeBackend) setInForce(now *backend.Reservations) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.inForce == nil || now.Supersedes(b.mu.inForce) {
		b.mu.inForce = now
	}
}

// repeat answers q as a check, if it only repeats the reservations. Otherwise ok is false.
//
// Such a request is never sent, because its command would then have to wait for the outcome: if it were delayed, it could
// register a host that has been preempted since.
func (b *volumeBackend) repeat(ctx context.Context, q *reservation.Request) (st reservation.Status, ok bool, err error) {
	known := b.owner.reserver.known(b.volume)
	if known == nil {
		return 0, false, nil
	}
	if _, ok := known.State.Repeats(q); !ok {
		return 0, false, nil
	}
	now, cached, err := b.check(ctx)
	if err != nil {
		return 0, false, err
	}
	st, ok = now.State.Repeats(q)
	if ok && !cached && now.State.Apply(q).Changed {
		b.count(ctx, q)
	}
	return st, ok, nil
}

// count has the metaserver increase PRGENERATION for an identical registration. It sends a REGISTER that names the key, and
// so cannot change a registration however late it arrives. The command therefore need not know the outcome.
func (b *volumeBackend) count(ctx context.Context, q *reservation.Request) {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	same := &reservation.Request{Nexus: q.Nexus, Action: reservation.Register, Key: q.ServiceKey, ServiceKey: q.ServiceKey, APTPL: q.APTPL}
	r := b.owner.reserver
	if _, now, err := r.send(ctx, r.message(b.volume, b.bound(same))); err == nil {
		b.adoptAccess(now)
		b.setInForce(now)
	}
}

package volumes

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// A logical unit reset reaches the sessions of all gateways:
//
//	host ── LOGICAL UNIT RESET ──► this gateway: its own sessions immediately
//	                                  │ Reserve ──► metaserver: stored, with the next access generation
//	                                  │ AwaitReset      │ raised in the copysets    │ exports
//	                                  │                 │                           ▼
//	                                  │                 │      another gateway: ResetAwaited? aborts, fences, confirms
//	host ◄── complete ────────────────┴◄── all done ────┴───────────────────────────┘
//
// Another gateway aborts its commands only while the response is certain to be waiting for it; see the metaserver's
// package metarpc. A gateway that learns of the reset later leaves its commands alone. The copysets reject those from
// before the reset, and they end with the reset's unit attention (scsi.attachment.overtaken), as a later command would.
//
// The reset is complete when no earlier command can still take effect: either the copysets reject such commands by
// their access generation, or every gateway serves under the new generation. In the second case, the next request to a
// copyset makes it reject older ones. If neither is known within resetMax, the session responds that the reset failed.
const (
	// resetMax limits the duration of a reset. The session's own timeout, session.FenceTicks, is longer.
	resetMax = 9 * time.Second
	// resetPromise is the minimum time that the response is held after the metaserver has accepted the reset, unless
	// AwaitReset has returned. The metaserver relies on it, with a margin.
	resetPromise = 1500 * time.Millisecond
	// resetCheckTimeout limits the query whether the response to a reset is waiting for this gateway.
	resetCheckTimeout = time.Second
	// resetChecksMax limits the number of such queries in flight. A target reset is one reset per logical unit.
	resetChecksMax = 16
)

// reset notifies the other gateways of a reset, and calls done once if it completes in time. A reset that arrives while
// another of the same binding is queued is merged with it. reset does not block.
func (r *reserver) reset(id layout.VolumeID, q *reservation.Request, done func()) {
	fenced := r.fences.of(id)
	answer := func() {
		fenced()
		done()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.mu.queue[id] {
		if len(e.onComplete) > 0 && !e.begun && e.message.GetBinding() == q.Binding {
			e.message.Since = max(e.message.GetSince(), q.Since)
			e.onComplete = append(e.onComplete, answer)
			return
		}
	}
	r.queueLocked(id, &queuedRequest{message: r.message(id, q), onComplete: []func(){answer}, requestedAt: time.Now()})
}

// sendReset sends a reset and runs its callbacks when it is complete. If there is no metaserver, the reset is sent when
// one returns. Other gateways then abort nothing, because no response is waiting.
func (r *reserver) sendReset(ctx context.Context, e *queuedRequest, wg *sync.WaitGroup) {
	attempt, cancel := context.WithDeadline(ctx, e.requestedAt.Add(resetMax-resetPromise))
	_, now, err := r.send(attempt, e.message)
	late := attempt.Err() != nil
	cancel()
	switch {
	case err != nil:
		r.persist(ctx, e.message)
	case !late:
		wg.Go(func() {
			if r.awaitReset(ctx, e, now) {
				for _, f := range e.onComplete { // the list no longer changes once begun is set
					f()
				}
			}
		})
	}
}

// awaitReset waits until the reset that produced now is complete. It returns false on timeout.
func (r *reserver) awaitReset(ctx context.Context, e *queuedRequest, now *backend.Reservations) bool {
	ctx, cancel := context.WithDeadline(ctx, e.requestedAt.Add(resetMax))
	defer cancel()
	id := layout.VolumeID(e.message.GetVolume())
	log := r.log.With(zap.Uint64("volume", uint64(id)))
	var late []string
	for {
		reply, err := r.node.AwaitReset(ctx, &metav1.AwaitResetRequest{Gateway: r.gateway(), Volume: uint64(id), Version: now.State.Version})
		if err == nil {
			late = reply.GetPendingGateways()
		}
		switch {
		case err == nil && reply.GetRaised() && len(late) > 0:
			log.Warn("a reset was acknowledged before all gateways had applied it", zap.Strings("gateways", late))
			return true
		case err == nil && (reply.GetRaised() || len(late) == 0 && r.serves(id, now.Access)):
			return true
		}
		if wait.Sleep(ctx, retryPause) != nil {
			log.Warn("a reset timed out: copysets are not responding, and gateways have not applied it", zap.Strings("gateways", late))
			return false
		}
	}
}

// serves reports whether all further requests of this gateway for a volume will carry at least the given access
// generation.
func (r *reserver) serves(id layout.VolumeID, access uint64) bool {
	known := r.known(id)
	return (known == nil || known.Access >= access) && uint64(r.access(id)) >= access
}

// unseenReset returns the version of the latest reset in now that u has not seen, or 0. since is the version that u
// knows.
func (r *reserver) unseenReset(u *lu.Unit, now *backend.Reservations) (version, since uint64) {
	if known := u.Reservations(); known != nil {
		since = known.State.Version
		version = now.State.ResetSince(since, r.port())
	}
	return version, since
}

// checkReset determines whether the resets in now abort this gateway's commands on u.
func (r *reserver) checkReset(ctx context.Context, id layout.VolumeID, u *lu.Unit, now *backend.Reservations) {
	version, since := r.unseenReset(u, now)
	if version == 0 {
		return
	}
	asked := time.Now()
	ctx, cancel := context.WithTimeout(ctx, resetCheckTimeout)
	defer cancel()
	reply, err := r.node.ResetAwaited(ctx, &metav1.ResetAwaitedRequest{Gateway: r.gateway(), Volume: uint64(id), Version: version})
	if left := time.Duration(reply.GetLeftMs()) * time.Millisecond; err == nil && time.Since(asked) < left {
		now.State.AbortResets(since, r.port())
	}
}

// checkResets checks the new resets in the reservations of new exports. The result of a
// check is valid only briefly, so each logical unit is updated immediately, without waiting for the other checks.
func (r *reserver) checkResets(ctx context.Context, all map[uint64]*backend.Reservations) {
	var asking errgroup.Group
	asking.SetLimit(resetChecksMax)
	for n, now := range all {
		id := layout.VolumeID(n)
		u := r.unit(id)
		if u == nil {
			continue
		}
		if version, _ := r.unseenReset(u, now); version != 0 {
			asking.Go(func() error {
				r.checkReset(ctx, id, u, now)
				u.SetReservations(now)
				return nil
			})
		}
	}
	_ = asking.Wait()
}

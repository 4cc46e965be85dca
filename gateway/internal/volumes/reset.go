package volumes

import (
	"context"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
)

// A reset of a logical unit reaches the sessions of all gateways:
//
//	host ── LOGICAL UNIT RESET ──► this gateway: its own sessions at once
//	                                  │ Reserve ──► metaserver: stored, with the next access generation
//	                                  │ AwaitReset      │ raised in the copysets    │ exports
//	                                  │                 │                           ▼
//	                                  │                 │      another gateway: ResetAwaited? aborts, fences, confirms
//	host ◄── complete ────────────────┴◄── all have ────┴───────────────────────────┘
//
// Another gateway aborts its commands only while the answer surely waits for it; see package metarpc of the metaserver. A
// gateway that learns of the reset later leaves its commands alone. The copysets refuse the commands from before the reset.
// These end with the unit attention of the reset (scsi.attachment.overtaken), as a later command would.
//
// The reset is complete when no earlier command can take effect any more. Either the copysets refuse such commands by their
// access generation, or every gateway serves under the new one. In the second case, the next request to a copyset makes it
// refuse older ones. If neither is known within resetMax, the session engine answers that the reset was not done.
const (
	// resetMax bounds the time of a reset. The answer of the engine comes later, after pending.Ticks.
	resetMax = 9 * time.Second
	// resetPromise is how long the answer waits at least after the metaserver has accepted the reset, unless
	// AwaitReset has returned. The metaserver relies on it, with a margin.
	resetPromise = 1500 * time.Millisecond
	// resetAsk bounds the time in which a gateway finds out whether the answer to a reset waits for it.
	resetAsk = time.Second
	// judgeMax bounds the resets that are asked about at once: a target reset is one reset per logical unit.
	judgeMax = 16
)

// reset tells the other gateways of a reset, and calls done once if the reset is complete in time. A reset that
// arrives while another one is queued is sent with it. It does not block.
func (r *reserver) reset(id layout.VolumeID, q *reservation.Request, done func()) {
	fenced := r.fences.of(id)
	answer := func() {
		fenced()
		done()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.mu.ends[id] {
		if len(e.answers) > 0 && !e.begun {
			e.message.Since = max(e.message.GetSince(), q.Since)
			e.answers = append(e.answers, answer)
			return
		}
	}
	r.queueLocked(id, &end{message: r.message(id, q), answers: []func(){answer}, asked: time.Now()})
}

// sendReset sends a reset, and answers it when it is complete. Without a metaserver the reset is sent once there is
// one again. Other gateways then abort nothing for it, because no answer waits.
func (r *reserver) sendReset(ctx context.Context, e *end, wg *sync.WaitGroup) {
	attempt, cancel := context.WithDeadline(ctx, e.asked.Add(resetMax-resetPromise))
	_, now, err := r.send(attempt, e.message)
	late := attempt.Err() != nil
	cancel()
	switch {
	case err != nil:
		r.persist(ctx, e.message)
	case !late:
		wg.Go(func() {
			if r.awaitReset(ctx, e, now) {
				for _, f := range e.answers { // the list is complete once the end was begun
					f()
				}
			}
		})
	}
}

// awaitReset waits until the reset that led to now is complete. It returns false if that takes too long.
func (r *reserver) awaitReset(ctx context.Context, e *end, now *backend.Reservations) bool {
	ctx, cancel := context.WithDeadline(ctx, e.asked.Add(resetMax))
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
			log.Warn("a reset was answered before all gateways have acted on it", zap.Strings("gateways", late))
			return true
		case err == nil && (reply.GetRaised() || len(late) == 0 && r.serves(id, now.Access)):
			return true
		}
		if sleep(ctx, retryPause) != nil {
			log.Warn("a reset is not complete: copysets do not answer, and gateways have not acted on it", zap.Strings("gateways", late))
			return false
		}
	}
}

// serves reports whether all further requests of this gateway for a volume carry at least the given access generation.
func (r *reserver) serves(id layout.VolumeID, access uint64) bool {
	known := r.known(id)
	return (known == nil || known.Access >= access) && uint64(r.access(id)) >= access
}

// news returns the version of the last reset in now that u does not know, or 0. since is the version that u knows.
func (r *reserver) news(u *lu.Unit, now *backend.Reservations) (version, since uint64) {
	if known := u.Reservations(); known != nil {
		since = known.State.Version
		version = now.State.ResetSince(since, r.port())
	}
	return version, since
}

// judge finds out whether the resets in now end the commands that u has from this gateway's sessions.
func (r *reserver) judge(ctx context.Context, id layout.VolumeID, u *lu.Unit, now *backend.Reservations) {
	version, since := r.news(u, now)
	if version == 0 {
		return
	}
	asked := time.Now()
	ctx, cancel := context.WithTimeout(ctx, resetAsk)
	defer cancel()
	reply, err := r.node.ResetAwaited(ctx, &metav1.ResetAwaitedRequest{Gateway: r.gateway(), Volume: uint64(id), Version: version})
	if left := time.Duration(reply.GetLeftMs()) * time.Millisecond; err == nil && time.Since(asked) < left {
		now.State.AbortResets(since, r.port())
	}
}

// judgeAll passes the reservations of new exports to erasures, and judges their new resets. A judgement holds for
// the moment only. So each judged logical unit learns at once, and does not wait for the answers about others.
func (r *reserver) judgeAll(ctx context.Context, all map[uint64]*backend.Reservations) {
	var asking errgroup.Group
	asking.SetLimit(judgeMax)
	for n, now := range all {
		id := layout.VolumeID(n)
		r.erasures.learn(id, now.State)
		u := r.unit(id)
		if u == nil {
			continue
		}
		if version, _ := r.news(u, now); version != 0 {
			asking.Go(func() error {
				r.judge(ctx, id, u, now)
				u.SetReservations(now)
				return nil
			})
		}
	}
	_ = asking.Wait()
}

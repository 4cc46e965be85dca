package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Attacher requests epochs from the metaserver.
type Attacher interface {
	// Attach returns the initiator's next epoch on a volume. If had is not 0 and is still the latest epoch, it returns
	// had instead. seen is the highest epoch that the caller knows of; the next one is higher.
	Attach(ctx context.Context, volume layout.VolumeID, initiator string, had, seen layout.Epoch) (Attachment, error)
	// Number returns an epoch with a number that no other handle gets, without moving the path.
	Number(ctx context.Context, volume layout.VolumeID, initiator string) (Attachment, error)
}

// Attachment is the metaserver's response to Attach or Number.
type Attachment struct {
	Initiator layout.InitiatorID
	Epoch     layout.Epoch
	Access    layout.AccessGeneration
}

// Proof is a liveness check of the initiator, for one epoch. Await waits until the initiator has shown that it wanted
// the command of ctx at some time after the first call to Await, and thus after the epoch was issued. If ctx is done
// first, it returns the cause.
type Proof interface {
	Await(ctx context.Context) error
}

// Move is an event: an initiator's path has come back from another gateway.
type Move struct {
	Volume    layout.VolumeID
	Initiator string
	// Lasted is how long this gateway held the path before losing it, and Pause how long it then left the path to the
	// other gateway.
	Lasted, Pause time.Duration
}

// tenancy numbers the periods that each need their own liveness check (Proof), starting at 1. A new one begins with
// each epoch, each hang of the process, and each confirmation of an epoch by a copyset. An operation that passed the
// check of a tenancy was still wanted after all these events.
type tenancy uint64

// lateAfter is how long an operation counts as wanted after its initiator last showed that.
const lateAfter = time.Second

// errNotProven means that an operation has to go through prove again before it is sent. It never leaves the package.
var errNotProven = errors.New("volume: the operation needs a new liveness check")

// Prove waits until the handle has an epoch, and the initiator has shown in that epoch that it wants the command of
// ctx. Every operation does this itself; Prove is for callers that do other work for the command.
func (h *Handle) Prove(ctx context.Context) error {
	o := operation{handle: h, wanted: h.wantedNow()}
	return o.enter(ctx)
}

// Doubt marks the epoch as needing confirmation: the handle has lost its user, so another gateway could take the path
// unnoticed. The next operation checks with the Attacher before it is sent. Doubt returns false if the handle has
// ended, or has neither an epoch nor a number.
func (h *Handle) Doubt() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.doubts++
	return h.mu.fence.Epoch != 0 && h.mu.dead == nil
}

// wanted records when an initiator last showed that it wants an operation.
type wanted struct {
	at    int64  // on hangs.clock
	hangs uint64 // number of hangs until then
	// streamEnds is the number of those until then. It counts only for a mutation.
	streamEnds uint64
	mutation   bool
}

// wantedNow returns the value for a new operation, whose command has just arrived.
func (h *Handle) wantedNow() wanted {
	g := &h.client.hangs
	return wanted{at: g.now(), hangs: g.seen.Load(), streamEnds: g.streamEnds.Load()}
}

// late reports whether w is too old, or predates a hang, for a mutation to be sent or retried.
func (h *Handle) late(w wanted) bool {
	g := &h.client.hangs
	mayHaveHung := w.hangs != g.count() || w.mutation && w.streamEnds != g.streamEnds.Load()
	return h.newProof != nil && (mayHaveHung || g.now()-w.at > int64(lateAfter))
}

// beginLocked begins a tenancy.
func (h *Handle) beginLocked() {
	h.mu.tenancy++
	if h.newProof != nil {
		h.mu.proof = h.newProof()
	}
}

// usableLocked reports whether requests may be sent under the current epoch. After a hang it starts a new tenancy.
func (h *Handle) usableLocked() bool {
	if n := h.client.hangs.count(); n != h.mu.hangs && h.mu.tenancy != 0 && h.newProof != nil {
		h.beginLocked()
		h.mu.hangs = n
		h.mu.first = h.mu.tenancy
	}
	return h.mu.tenancy != 0 && !h.mu.overtaken && h.mu.sure == h.mu.doubts
}

// enter waits until the operation has passed the liveness check of the current tenancy.
func (o *operation) enter(ctx context.Context) error {
	h := o.handle
	for {
		h.mu.Lock()
		usable := h.usableLocked()
		t := h.mu.tenancy
		proof := h.mu.proof
		dead := h.mu.dead
		h.mu.Unlock()
		switch {
		case dead != nil:
			return dead
		case !usable:
			if err := h.attach(ctx); err != nil {
				return err
			}
			continue
		case h.late(o.wanted):
			return o.checkLiveness(ctx)
		case proof != nil:
			if err := o.awaitProof(ctx, proof); err != nil { // not earlier: the check has to follow the epoch
				return err
			}
		}
		o.tenancy = t
		return nil
	}
}

// checkLiveness waits for a fresh liveness check of the initiator.
func (o *operation) checkLiveness(ctx context.Context) error {
	h := o.handle
	h.mu.Lock()
	h.usableLocked()
	t, hangs, streamEnds := h.mu.tenancy, h.mu.hangs, h.client.hangs.streamEnds.Load()
	proof := h.newProof()
	if o.wanted.hangs != hangs {
		// The tenancy shares this check. Boot firmware passes it by a retry, which would otherwise need a second one.
		h.mu.proof = proof
	}
	h.mu.Unlock()
	if err := o.awaitProof(ctx, proof); err != nil {
		return err
	}
	o.tenancy, o.wanted = t, wanted{h.client.hangs.now(), hangs, streamEnds, o.wanted.mutation}
	return nil
}

// attach requests the handle's first epoch or the successor of an overtaken one, or checks whether an epoch in doubt is
// still the latest. It needs a response only for the first epoch of a handle without a number. One operation calls at a
// time, on behalf of all. attach may have to be called again.
func (h *Handle) attach(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	select {
	case h.asking <- struct{}{}:
		defer h.replaceForgottenNumber() // Prepare does nothing while an operation is asking
		defer func() { <-h.asking }()
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-h.lost:
		return h.Err()
	}
	h.mu.Lock()
	if h.mu.dead != nil || h.usableLocked() {
		defer h.mu.Unlock()
		return h.mu.dead
	}
	plan := h.planAttachLocked()
	h.mu.Unlock()
	if bound := layout.AccessGeneration(reservation.AccessOf(ctx)); bound != 0 && bound.Era() < plan.era {
		return ErrAccessChanged // the command has to wait for new exports, which a gateway that the metadata lacks never gets
	}
	if err := h.sleep(ctx, time.Until(plan.notBefore)); err != nil {
		return err
	}

	a, err := h.client.ask(ctx, plan.call(), plan.own != 0)
	if err == nil && plan.mayBeReused(a) {
		plan = plan.withoutEpoch()
		a, err = h.client.ask(ctx, plan.call(), false)
	}
	if err != nil {
		if ctx.Err() != nil || !plan.canDerive(err) {
			return fmt.Errorf("volume: attach %d for %s: %w", h.volume, h.initiator, err)
		}
		a = plan.deriveEpoch()
		if errors.Is(err, errSilent) {
			owed := plan.call()
			owed.seen = a.Epoch
			h.client.owe(owed)
		}
	}
	if move := h.attached(a, plan); move != nil {
		h.client.moved(*move)
	}
	return h.Err()
}

// attached adopts the epoch that a plan has resulted in. It returns the move that this completes, if any.
func (h *Handle) attached(a Attachment, plan attachPlan) (move *Move) {
	had, doubts := plan.doubted, plan.doubts
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.dead != nil:
		return nil
	case had != 0 && h.mu.doubts != doubts: // the call predates the last doubt
		return nil
	case had != 0 && a.Epoch == had:
		h.mu.fence.Generation++ // fences off requests that former users left in flight
		h.mu.sure = doubts
		return nil
	}
	if a.Initiator == h.mu.id && a.Epoch <= h.mu.seen { // another epoch was seen meanwhile
		a.Epoch = a.Epoch.Above(h.mu.seen)
	}
	if h.mu.overtaken {
		move = &Move{h.volume, h.initiator, h.mu.pace.lasted, h.mu.pace.pause}
	}
	h.releaseLocked(0)
	h.beginLocked()
	h.mu.first = h.mu.tenancy
	h.mu.id = a.Initiator
	h.mu.idEra = max(plan.era, a.Access.Era())
	h.mu.fence = layout.Fence{Epoch: a.Epoch}
	h.mu.seen = a.Epoch
	h.mu.overtaken = false
	h.mu.sure = doubts
	h.mu.hangs = h.client.hangs.count()
	h.mu.pace.next()
	h.raiseAccessLocked(a.Access)
	return move
}

// sleep waits for d, or until ctx is done or the handle ends.
func (h *Handle) sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-h.lost:
		return h.Err()
	}
}

// overtakeLocked records that a copyset rejected r because it has seen another epoch.
func (h *Handle) overtakeLocked(r *chunkwire.Request, seen layout.Epoch) {
	if r.Initiator != h.mu.id || seen <= h.mu.fence.Epoch {
		return
	}
	h.mu.seen = max(h.mu.seen, seen)
	if h.mu.overtaken {
		return
	}
	h.mu.overtaken = true
	h.mu.pace.end()
	if h.newProof == nil {
		h.dieLocked(ErrStaleEpoch)
	}
}

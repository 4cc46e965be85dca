package volume

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// attachPlan is what a handle asks the metaserver for, and what it needs to continue without a response.
type attachPlan struct {
	path      path
	initiator layout.InitiatorID
	// own is the handle's epoch or, before the first tenancy, its number from Prepare. It is 0 if there is neither.
	own layout.Epoch
	// seen is the highest epoch that the handle knows of.
	seen layout.Epoch
	// doubted is own if that needs confirmation and has not been overtaken, and otherwise 0.
	doubted layout.Epoch
	// needsNewEpoch is false if a confirmation of doubted is enough.
	needsNewEpoch bool
	// doubts is the number of calls to Doubt before the plan. A confirmation does not cover later ones.
	doubts uint64
	// era is that of the handle's access generation. The epoch that results from the plan is valid in it.
	era uint64
	// notBefore is when the path may be taken back from another gateway, or the zero time.
	notBefore time.Time
}

// planAttachLocked returns the plan of a handle that cannot send requests under its epoch. It changes nothing.
func (h *Handle) planAttachLocked() attachPlan {
	p := attachPlan{
		path: path{h.volume, h.initiator}, initiator: h.mu.id, own: h.mu.fence.Epoch, seen: h.mu.seen, doubts: h.mu.doubts, era: h.mu.access.Era(),
	}
	switch {
	case h.forgottenLocked():
		p.initiator, p.own = h.mu.spare.Initiator, h.mu.spare.Epoch
	case h.mu.overtaken:
		p.notBefore = h.mu.pace.until
	case h.mu.tenancy != 0:
		p.doubted = p.own
	}
	// The initiator may retry compare and writes, which their copysets recognize only under a later epoch.
	p.needsNewEpoch = p.doubted == 0 || len(h.mu.exchanges) > 0
	return p
}

// call returns the arguments for the metaserver.
func (p attachPlan) call() attachCall {
	if p.needsNewEpoch {
		return attachCall{path: p.path, seen: p.seen}
	}
	return attachCall{path: p.path, had: p.doubted, seen: p.seen}
}

// mayBeReused reports whether a response has the doubted epoch under another initiator id. The metaserver has then
// forgotten the handle's id, so the response is no confirmation: it may have issued the same epoch again.
func (p attachPlan) mayBeReused(a Attachment) bool {
	return p.doubted != 0 && a.Epoch == p.doubted && a.Initiator != p.initiator
}

// withoutEpoch returns the plan for starting over, like a handle that has neither an epoch nor a number.
func (p attachPlan) withoutEpoch() attachPlan {
	return attachPlan{path: p.path, needsNewEpoch: true, doubts: p.doubts, era: p.era}
}

// canDerive reports whether the handle may continue with deriveEpoch after the call has failed with err. That needs a
// number which no other handle has. After a revocation, only a handle whose epoch is merely in doubt continues.
func (p attachPlan) canDerive(err error) bool {
	revoked := p.doubted == 0 && errors.Is(err, ErrAccessRevoked)
	return p.own != 0 && !revoked
}

// deriveEpoch returns a substitute for the metaserver's response. A new epoch has the handle's own number, so no other
// handle can derive it too.
func (p attachPlan) deriveEpoch() Attachment {
	if p.needsNewEpoch {
		return Attachment{Initiator: p.initiator, Epoch: p.own.Above(p.seen)}
	}
	return Attachment{Initiator: p.initiator, Epoch: p.own}
}

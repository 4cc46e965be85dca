package chunkclient

import (
	"maps"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A timeout cannot tell a slow leader from a dead one, and a retry only gives slow disks more to write. So before a call
// expires, the flow asks its chunkserver whether it still leads the copyset. The response needs no disk.
//
// Invariant: a call is not sent again while its chunkserver keeps confirming, up to confirmedAttempts. A chunkserver
// that is dead, hung or deposed confirms nothing, so its calls expire as if it had not been asked.

const (
	// asksPerAttempt is how often a leader is asked within Options.Attempt. The interval must be well below a sync of
	// 0.5 s, or a deep queue on such disks would not get busyLoad.
	asksPerAttempt = 6
	// confirmedAttempts is the multiple of Options.Attempt for which confirmations keep a call without progress alive:
	// by default 30 s, after which a chunkserver reports its disk as failed.
	confirmedAttempts = 20
	// busyLoad limits the stalled calls of a copyset that is waiting for its disks. One sync serves all of them, whereas
	// the smallest window would pass one large write for every two syncs.
	busyLoad = 16 << 20
)

// confirmation is what a flow knows about the leader of a copyset with slow calls.
type confirmation struct {
	// asked is when the leader was last asked, and confirmed when it last confirmed, or 0.
	asked, confirmed time.Duration
	// busy is set if the copyset was waiting for its disks then.
	busy bool
}

// askLocked returns a call that asks for the confirmation of c's leader, and records it. The caller must start the call.
func (f *flow) askLocked(c *Call, now time.Duration) *Call {
	if f.mu.leaders == nil {
		f.mu.leaders = map[layout.CopysetID]confirmation{}
	}
	leader := f.mu.leaders[c.Request.Copyset]
	leader.asked = now
	f.mu.leaders[c.Request.Copyset] = leader
	ask := NewCall()
	ask.ticket.flow = f
	// The initiator is there because a worker may send no request without its own.
	ask.Request = chunkwire.Request{Op: chunkwire.ConfirmLeader, Copyset: c.Request.Copyset, Initiator: c.Request.Initiator}
	return ask
}

// confirmLocked records the response to a call of askLocked. result is nil if the link broke.
func (f *flow) confirmLocked(id layout.CopysetID, result *chunkwire.Result, now time.Duration) {
	leader, asked := f.mu.leaders[id]
	if !asked || result == nil || result.Status != chunkwire.OK && result.Status != chunkwire.Busy {
		return
	}
	leader.confirmed = now
	leader.busy = result.Status == chunkwire.Busy
	f.mu.leaders[id] = leader
	f.mu.progress = now
	if leader.busy {
		f.unblockLocked(id)
	}
}

// forgetConfirmationsLocked drops the confirmations that keep no call alive any more.
func (f *flow) forgetConfirmationsLocked(now time.Duration) {
	maps.DeleteFunc(f.mu.leaders, func(_ layout.CopysetID, leader confirmation) bool {
		return now-max(leader.asked, leader.confirmed) >= f.router.opts.Attempt
	})
}

// confirmed reports whether c is in flight at a leader that has recently confirmed.
func (f *flow) confirmed(c *Call) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return c.ticket.listed && f.router.now()-f.mu.leaders[c.Request.Copyset].confirmed < f.router.opts.Attempt
}

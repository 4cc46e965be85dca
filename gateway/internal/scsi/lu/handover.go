package lu

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

// State returns the pending conditions, oldest first, for a handover.
func (q *AttentionQueue) State() (codes []uint32) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, code := range q.mu.codes[:q.mu.n] {
		codes = append(codes, uint32(code))
	}
	return codes
}

// Replace replaces the pending conditions by those that State returned in another process.
func (q *AttentionQueue) Replace(codes []uint32) error {
	if len(codes) > attentionsMax {
		return fmt.Errorf("%d unit attentions, more than %d", len(codes), attentionsMax)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, code := range codes {
		if code>>16 != uint32(powerOn.Key()) {
			return fmt.Errorf("sense code %06X is not a unit attention", code)
		}
		q.mu.codes[i] = sense.Code(code)
	}
	q.mu.n = len(codes)
	q.pending.Store(q.mu.n > 0)
	return nil
}

// State returns the state of the logical unit of a volume for a handover, without its reservations.
func (u *Unit) State(volume uint64) *sessionstate.Unit {
	return &sessionstate.Unit{Volume: volume, Blocks: u.Blocks(), Settings: u.settings.Load()}
}

// Restore applies the state of the logical unit in another process. It follows SetReservations and the restoration of
// the nexuses, which get unit attention 2A/09 if the capacity is not the same here.
func (u *Unit) Restore(state *sessionstate.Unit) {
	u.mu.Lock()
	u.settings.Store(state.GetSettings())
	u.mu.Unlock()
	if state.GetBlocks() != u.Blocks() {
		u.Attention(sense.AttentionCapacityChanged, nil)
	}
}

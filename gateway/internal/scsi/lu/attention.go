package lu

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// powerOn makes an initiator reexamine everything: POWER ON, RESET, OR BUS DEVICE RESET OCCURRED.
const powerOn sense.Code = 0x062900

// attentionsMax limits the pending conditions. Duplicates are kept once, and an overflow replaces them all with
// powerOn.
const attentionsMax = 8

// AttentionQueue holds the pending unit attention conditions of one I_T_L nexus (SAM-5 5.14), oldest first.
//
//	Add ──► [ oldest … newest ] ──► Take ──► the outcome of a command
//	            ▲                       │
//	            └─────── Restore ───────┘   (the command was aborted before it reported the condition)
//
// The zero value is empty. It is safe for concurrent use.
type AttentionQueue struct {
	pending atomic.Bool // lets the data path check without the lock
	mu      struct {
		sync.Mutex
		codes [attentionsMax]sense.Code
		n     int
	}
}

// Add appends code unless it is already pending.
func (q *AttentionQueue) Add(code sense.Code) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if slices.Contains(q.mu.codes[:q.mu.n], code) {
		return
	}
	if q.mu.n == attentionsMax {
		q.mu.codes[0] = powerOn
		q.mu.n = 1
	} else {
		q.mu.codes[q.mu.n] = code
		q.mu.n++
	}
	q.pending.Store(true)
}

// Reset replaces all pending conditions by code, because a reset implies them.
func (q *AttentionQueue) Reset(code sense.Code) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.codes[0] = code
	q.mu.n = 1
	q.pending.Store(true)
}

// Take removes and returns the oldest condition. ok is false if none is pending.
func (q *AttentionQueue) Take() (code sense.Code, ok bool) {
	if !q.pending.Load() {
		return 0, false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.n == 0 {
		return 0, false
	}
	code = q.mu.codes[0]
	copy(q.mu.codes[:], q.mu.codes[1:q.mu.n])
	q.mu.n--
	q.pending.Store(q.mu.n > 0)
	return code, true
}

// Restore puts back a condition that was taken and not reported, as the oldest one. It does nothing if a later
// reset is pending, because the reset implies the condition.
func (q *AttentionQueue) Restore(code sense.Code) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, have := range q.mu.codes[:q.mu.n] {
		if have == code || have.ASC() == ascReset {
			return
		}
	}
	if q.mu.n == attentionsMax {
		q.mu.codes[0] = powerOn
		q.mu.n = 1
	} else {
		copy(q.mu.codes[1:], q.mu.codes[:q.mu.n])
		q.mu.codes[0] = code
		q.mu.n++
	}
	q.pending.Store(true)
}

// ascReset is the additional sense code of everything that resets: power on, the resets, I_T nexus loss.
const ascReset = 0x29

// Drop removes code if it is pending.
func (q *AttentionQueue) Drop(code sense.Code) {
	if !q.pending.Load() {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	kept := 0
	for _, have := range q.mu.codes[:q.mu.n] {
		if have != code {
			q.mu.codes[kept] = have
			kept++
		}
	}
	q.mu.n = kept
	q.pending.Store(kept > 0)
}

// Peek returns the oldest condition without removing it, and the number of pending ones.
func (q *AttentionQueue) Peek() (code sense.Code, waiting int) {
	if !q.pending.Load() {
		return 0, 0
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.n == 0 {
		return 0, 0
	}
	return q.mu.codes[0], q.mu.n
}

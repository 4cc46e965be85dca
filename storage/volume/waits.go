package volume

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A handle lists its running operations, so that Waits can find those that make no progress. An operation only adds and
// removes itself. It reads no clock for that, and allocates nothing.
//
// Progress is a completed part of the operation, or the end of an older one: behind slow disks, it moves up in a queue.
// Newer operations do not count, so they cannot hide one that is stuck.

const (
	// waitMin is the age from which Waits returns an operation.
	waitMin = time.Second
	// abortedFor is how long Waits still returns an operation that was canceled.
	abortedFor = 15 * time.Second
	// retryGap is the longest time between an aborted operation and another one that continues its wait. Hosts abort
	// and retry commands, so a stall can last much longer than any one command.
	retryGap = 3 * time.Second
)

// Wait is an operation that makes no progress.
type Wait struct {
	// Read is true if the operation does not modify the volume.
	Read bool
	// Age is the time since its last progress, without the time for which it has waited for its initiator.
	Age time.Duration
	// Aborted is true if it was canceled, AbortedFor ago. Age includes that time.
	Aborted    bool
	AbortedFor time.Duration
	// Copyset is 0 if the operation spans several chunks, or waits for an epoch.
	Copyset layout.CopysetID
}

// pending describes an operation that has not succeeded. Its times are on hangs.clock.
type pending struct {
	read        bool
	off, length int64
	since       int64
	// aborted is when it was canceled, or 0.
	aborted int64
}

// waiter is the part of an operation that Waits uses. The handle's mutex guards all fields except checks.
type waiter struct {
	pending
	// index is the operation's place in waiters.running.
	index int
	// began is on hangs.clock. slow is true once Waits has found the operation running for waitMin.
	began int64
	slow  bool
	// checking is true if the last call to Waits found the operation waiting for a liveness check.
	checking bool
	// checks counts the liveness checks for which the operation and its helpers are waiting.
	checks atomic.Int32
}

// waiters are the operations of a handle that may be waiting. The handle's mutex guards them.
type waiters struct {
	running []*waiter
	// abortedRead and abortedWrite are the last operations that were canceled after waitMin or more.
	abortedRead, abortedWrite pending
	// sampled is the time of the last call to Waits.
	sampled int64
}

// startWaiting lists the operation, until stopWaiting.
func (o *operation) startWaiting(read bool, off, length int64) {
	h := o.handle
	h.mu.Lock()
	defer h.mu.Unlock()
	all := &h.mu.waiters
	o.waiter.pending = pending{read: read, off: off, length: length, since: o.wanted.at}
	o.waiter.began = o.wanted.at
	o.waiter.slow = false
	o.waiter.checking = false
	o.waiter.index = len(all.running)
	all.running = append(all.running, &o.waiter)
}

// restartWaiting records that a long operation has completed a part of its work.
func (o *operation) restartWaiting() {
	h := o.handle
	h.mu.Lock()
	defer h.mu.Unlock()
	o.waiter.since = h.client.hangs.now()
}

func (o *operation) stopWaiting(ctx context.Context) {
	h := o.handle
	canceled := ctx.Err() != nil
	h.mu.Lock()
	defer h.mu.Unlock()
	all := &h.mu.waiters
	end := len(all.running) - 1
	last := all.running[end]
	last.index = o.waiter.index
	all.running[last.index] = last
	all.running[end] = nil
	all.running = all.running[:end]
	switch {
	case canceled:
		all.abort(o.waiter.pending, h.client.hangs.now())
	case o.waiter.slow:
		all.moveUp(o.waiter.began, h.client.hangs.now())
	}
}

// moveUp records the progress of the operations that were queued behind one that has ended.
func (w *waiters) moveUp(began, now int64) {
	for _, other := range w.running {
		if other.began >= began {
			other.since = now
		}
	}
}

// abort records an operation that was canceled.
func (w *waiters) abort(p pending, now int64) {
	if now-p.since < int64(waitMin) {
		return
	}
	last := &w.abortedWrite
	if p.read {
		last = &w.abortedRead
	}
	if last.aborted != 0 && p.since-last.aborted <= int64(retryGap) {
		p.since = min(p.since, last.since)
	}
	p.aborted = now
	*last = p
}

// awaitProof waits for a liveness check.
func (o *operation) awaitProof(ctx context.Context, proof Proof) error {
	w := &cmp.Or(o.parent, o).waiter
	w.checks.Add(1)
	defer w.checks.Add(-1)
	return proof.Await(ctx)
}

// Waits returns the operations that have made no progress for a second or more. Call it about once a second: if an
// operation is waiting for its initiator, the whole time since the last call is not counted.
func (h *Handle) Waits() (out []Wait) {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := &h.mu.waiters
	now := h.client.hangs.now()
	for _, w := range all.running {
		w.slow = now-w.began >= int64(waitMin)
		w.discountInitiator(all.sampled, now)
		if now-w.since >= int64(waitMin) {
			out = append(out, h.waitLocked(w.pending, now))
		}
	}
	all.sampled = now
	for _, p := range []pending{all.abortedRead, all.abortedWrite} {
		if p.aborted != 0 && now-p.aborted <= int64(abortedFor) {
			out = append(out, h.waitLocked(p, now))
		}
	}
	return out
}

// discountInitiator takes the time since the last sample off the wait, if the operation is waiting for its initiator. If it
// was then too, the wait starts again, because the host may have completed the command on another path.
func (w *waiter) discountInitiator(sampled, now int64) {
	checking := w.checks.Load() > 0
	switch {
	case checking && w.checking:
		w.since = now
	case checking:
		w.since += now - max(sampled, w.since)
	}
	w.checking = checking
}

func (h *Handle) waitLocked(p pending, now int64) Wait {
	w := Wait{Read: p.read, Age: time.Duration(now - p.since)}
	if p.aborted != 0 {
		w.Aborted = true
		w.AbortedFor = time.Duration(now - p.aborted)
	}
	m := h.mu.placement
	if h.mu.tenancy == 0 || p.off < 0 || p.length < 0 || p.length > min(int64(m.ChunkSize), m.Size-p.off) {
		return w
	}
	if extents, _ := m.Split(nil, p.off, p.length); len(extents) == 1 {
		w.Copyset = extents[0].Copyset
	}
	return w
}

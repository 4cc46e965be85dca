package checkpoint

import (
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

const (
	// reclaimWait is how long writes wait for space to be reclaimed before they are rejected.
	reclaimWait = 2 * time.Second
	// soonEvery is the interval between attempts to reclaim space while writes wait. laterEvery applies once they are
	// rejected.
	soonEvery, laterEvery = 500 * time.Millisecond, 10 * time.Second
)

// Verdict is the decision about a write.
type Verdict uint32

// The verdicts.
const (
	// DiskOpen: the write is accepted.
	DiskOpen Verdict = iota
	// DiskLow: the write should be retried shortly.
	DiskLow
	// DiskFull: the write is rejected.
	DiskFull
)

// DiskSpace decides whether writes are accepted, delayed or rejected when a disk is nearly full. The zero value accepts
// all writes. Only one goroutine may call Poll; any may call Verdict and Spend.
//
//	free space ≥ limit ──► DiskOpen ───────────────── free ≥ limit ◄─────────────────┐
//	                        │ free < limit: space is reclaimed                       │
//	                        ▼                                                        │
//	                       DiskLow ─ reclaimWait ► DiskFull ── more is reclaimable, ─┤
//	                        ▲                          and it would be enough        │
//	                        └────────────────────────────────────────────────────────┘
//
// Space that was overwritten, unmapped or deleted is not free immediately. A checkpoint must release it, and the raft
// log must drop the entries that wrote it. The log normally retains a tail for lagging followers, but on a full disk
// the space matters more. Free space also appears lower than it is while the data file grows, which is transient too.
//
// A fast disk can use much of the margin between two polls, so written bytes are counted. Once they may exceed the
// available space, writes wait for the next poll, which is triggered immediately.
type DiskSpace struct {
	verdict atomic.Uint32
	// spent counts the bytes written since startup. upto is its limit until the next Poll, or 0 before the first.
	spent, upto atomic.Int64
	low         bool
	since       time.Duration // when writes began to wait
	tried       time.Duration // when reclaiming was last requested
	pending     int64         // reclaimable bytes at the last poll
}

// Verdict returns the current decision about writes.
func (d *DiskSpace) Verdict() Verdict { return Verdict(d.verdict.Load()) }

// Spend records that n bytes are being written. It returns true if they may exceed the available space. Writes then
// wait, and Poll must be called soon.
func (d *DiskSpace) Spend(n int64) bool {
	spent, upto := d.spent.Add(n), d.upto.Load()
	return upto > 0 && spent > upto && d.verdict.CompareAndSwap(uint32(DiskOpen), uint32(DiskLow))
}

// Poll evaluates a disk on which margin bytes above the reserve must stay free. It returns the usage and whether space
// is low. If reclaim is set, the caller should checkpoint everything and truncate the logs to a short tail. now may
// have any origin. Poll is called a few times per second while there are writes or space is low.
func (d *DiskSpace) Poll(now time.Duration, usage func() blockstore.Usage, margin int64) (u blockstore.Usage, reclaim, low bool) {
	spent := d.spent.Load() // bytes written during the call count, whether they are in u or not
	u = usage()
	limit := u.Reserve + margin
	d.upto.Store(max(1, spent+u.Free-limit))
	if u.Free >= limit {
		d.low = false
		d.verdict.Store(uint32(DiskOpen))
		return u, false, false
	}
	enough := u.Free+u.PendingFree >= limit
	fresh := !d.low || enough && u.PendingFree > d.pending
	d.low, d.pending = true, u.PendingFree
	if fresh {
		d.since = now
	}
	verdict, every := DiskLow, soonEvery
	if now-d.since >= reclaimWait {
		verdict, every = DiskFull, laterEvery // a raft snapshot or a reader may be pinning the space
	}
	d.verdict.Store(uint32(verdict))
	if fresh || enough && now-d.tried >= every {
		d.tried = now
		return u, true, true
	}
	return u, false, true
}

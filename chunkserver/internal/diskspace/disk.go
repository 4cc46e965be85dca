package diskspace

import (
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

const (
	// reclaimWait is how long writes wait for space to be reclaimed before they are rejected.
	reclaimWait = 2 * time.Second
	// purgeWait replaces reclaimWait while the metaserver may purge deleted volumes. It covers a metaserver failover, and
	// is below the 30 s after which hosts usually abort a command.
	purgeWait = 20 * time.Second
	// soonEvery is the interval between attempts to reclaim space while writes wait. laterEvery applies once they are
	// rejected.
	soonEvery, laterEvery = 500 * time.Millisecond, 10 * time.Second
	// pollAgeMax is the age at which the last poll no longer says anything about the disk. The disk has then stalled,
	// which must not delay the writes of other leaders.
	pollAgeMax = 10 * time.Second
	// plenty is more than a leader can write to one follower between two reports, in bytes.
	plenty = 2 << 30
)

// Verdict is the decision about a write.
type Verdict uint32

// The verdicts, from best to worst. The numbers are part of api/raft/v1.
const (
	// Open: the write is accepted.
	Open Verdict = iota
	// Low: the write should be retried shortly.
	Low
	// Full: the write is rejected.
	Full
)

// Disk decides whether writes are accepted, delayed or rejected when a disk is nearly full. The zero value accepts
// all writes. Only one goroutine may call Poll; any may call the other methods.
//
//	free space ≥ limit ──► Open ─────────────── free ≥ limit ◄─────────────────┐
//	                        │ free < limit: space is reclaimed                 │
//	                        ▼                                                  │
//	                       Low ─ reclaimWait ─► Full ── more is reclaimable, ──┤
//	                        ▲                           and it would be enough │
//	                        └──────────────────────────────────────────────────┘
//
// Space that was overwritten, unmapped or deleted is not free immediately. A checkpoint must release it, and the raft
// log must drop the entries that wrote it. The log normally retains a tail for lagging followers, but on a full disk
// the space matters more. Free space also appears lower than it is while the data file grows, which is transient too.
//
// A fast disk can use much of the margin between two polls, so written bytes are counted. Once they may exceed the
// available space, writes wait for the next poll, which is triggered immediately.
type Disk struct {
	verdict atomic.Uint32
	purge   atomic.Bool
	// spent counts the bytes written since startup. upto is its limit until the next Poll, or 0 before the first.
	spent, upto atomic.Int64
	// end is the value of spent at which the margin is used up too. overdraft counts the bytes that Overdraw has
	// accepted since a poll found no entry waiting.
	end, overdraft atomic.Int64
	polled         atomic.Int64 // the time of the last Poll
	low            bool
	since          time.Duration // when writes began to wait
	tried          time.Duration // when reclaiming was last requested
	pending        int64         // reclaimable bytes at the last poll
}

// Verdict returns the current decision about writes.
func (d *Disk) Verdict() Verdict { return Verdict(d.verdict.Load()) }

// SetPurgePossible records whether the metaserver may free space by purging deleted volumes.
func (d *Disk) SetPurgePossible(possible bool) { d.purge.Store(possible) }

// Spend records that n bytes are being written. It returns true if they may exceed the available space. Writes then
// wait, and Poll must be called soon.
func (d *Disk) Spend(n int64) bool {
	spent, upto := d.spent.Add(n), d.upto.Load()
	return upto > 0 && spent > upto && d.verdict.CompareAndSwap(uint32(Open), uint32(Low))
}

// Fits reports whether the data file has space for an entry that needs n bytes. The entry may use the margin.
func (d *Disk) Fits(n int64) bool { return d.spent.Load()+n <= d.end.Load() }

// Overdraw reports whether an entry that does not fit may wait in the raft log, which all copysets of the disk share.
// Such entries are accepted up to a total of most bytes, and the first one regardless of its size.
func (d *Disk) Overdraw(n, most int64) bool {
	if total := d.overdraft.Add(n); total > n && total > most {
		d.overdraft.Add(-n)
		return false
	}
	return true
}

// Left returns how many bytes new writes may still use. On a full disk it is at most 1.
func (d *Disk) Left() int64 { return d.upto.Load() - d.spent.Load() }

// Report returns the report for one of so many chunkservers that may write to this disk.
func (d *Disk) Report(now time.Duration, leaders int) Report {
	share := d.Left() / int64(leaders)
	switch v := d.Verdict(); {
	case now-time.Duration(d.polled.Load()) > pollAgeMax:
		return Report{}
	case v != Open:
		return Report{Verdict: v}
	case share >= plenty:
		return Report{}
	}
	return Report{Share: max(share, 1)}
}

// Sample is the state of a disk at a poll.
type Sample struct {
	blockstore.Usage
	// Queued is the size of the entries that are on their way to the log and take no space yet, in bytes.
	Queued int64
	// Overdrawn is set if an entry that Overdraw has accepted may not be applied yet.
	Overdrawn bool
}

// Poll evaluates a disk on which margin bytes above the reserve must stay free. It returns the sample and whether space
// is low. If reclaim is set, the caller should checkpoint everything and truncate the logs to a short tail. now may
// have any origin. Poll is called a few times per second while there are writes or space is low.
func (d *Disk) Poll(now time.Duration, sample func() Sample, margin int64) (u Sample, reclaim, low bool) {
	spent := d.spent.Load() // bytes written during the call count, whether they are in u or not
	u = sample()
	limit := u.Reserve + margin
	d.upto.Store(max(1, spent+u.Free-u.Queued-limit))
	d.end.Store(spent + u.Free - u.Queued - u.Reserve)
	d.polled.Store(int64(now))
	if !u.Overdrawn {
		d.overdraft.Store(0)
	}
	if u.Free >= limit {
		d.low = false
		d.verdict.Store(uint32(Open))
		return u, false, false
	}
	enough := u.Free+u.PendingFree >= limit
	fresh := !d.low || enough && u.PendingFree > d.pending
	d.low, d.pending = true, u.PendingFree
	if fresh {
		d.since = now
	}
	verdict, every := Low, soonEvery
	if waited := now - d.since; waited >= purgeWait || waited >= reclaimWait && !d.purge.Load() {
		verdict, every = Full, laterEvery // a raft snapshot or a reader may be pinning the space
	}
	d.verdict.Store(uint32(verdict))
	if fresh || enough && now-d.tried >= every {
		d.tried = now
		return u, true, true
	}
	return u, false, true
}

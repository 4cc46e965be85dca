package diskspace

import (
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

const (
	// reclaimWait is how long writes wait for space to be reclaimed before they are rejected.
	reclaimWait = 2 * time.Second
	// WaitMax bounds the wait of growth, also for a purge of deleted volumes. It replaces reclaimWait for overwrites if a
	// checkpoint should make space. It covers a metaserver failover, and is below the 30 s after which hosts usually abort a command.
	WaitMax = 20 * time.Second
	// pollGapMax is the most that the time between two polls adds to the wait of overwrites. Polls pause during a
	// checkpoint, and a slow one is no reason to reject them.
	pollGapMax = time.Second
	// pollAgeMax is the age at which the last poll no longer says anything about the disk. The disk has then stalled,
	// which must not delay the writes of other leaders.
	pollAgeMax = 10 * time.Second
	// plenty is more than a leader can write to one follower between two reports, in bytes.
	plenty = 2 << 30
	// sharesInFlight divides each share, because the writes of the previous one may still be on their way to the disk.
	sharesInFlight = 2
)

// Each kind of write leaves this fraction of the margin free: 1/growthFloor, and so on.
const growthFloor, overwriteFloor, lockFloor = 2, 4, 8

// KeptFromCatchUps returns the part of a margin that missed entries leave free, and so does a raft snapshot that enlarges
// its replica. It is less than growth leaves, so that a replica of a full disk can catch up or be replaced in place, and
// more than overwrites leave.
func KeptFromCatchUps(margin int64) int64 { return (margin/growthFloor + margin/overwriteFloor) / 2 }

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
	margin, owed   atomic.Int64 // in bytes
	// allowance is what growth may still take from the margin as of the last Poll, in bytes. allowanceEnd is the value of
	// spent at which that may be used up.
	allowance, allowanceEnd atomic.Int64
	overwriteVerdict        atomic.Uint32
	starved                 atomic.Bool
	// missedEnd is the value of spent up to which missed entries fit. missed is set if one has needed the margin since the
	// last Poll.
	missedEnd atomic.Int64
	missed    atomic.Bool
	bulk      bulkSpace

	// Owned by Poll.
	growth, overwrites limit
	// reclaimedAt and reclaimedSpent are the time and the value of spent when reclaiming was last requested.
	reclaimedAt    time.Duration
	reclaimedSpent int64
	// catchUpUntil is how long a catch-up may be the reason why growth has no space. It may yet reach a deletion.
	catchUpUntil time.Duration
}

// Verdict returns the current decision about growth.
func (d *Disk) Verdict() Verdict { return Verdict(d.verdict.Load()) }

// OverwriteVerdict returns the decision about overwrites, as of the last Poll.
func (d *Disk) OverwriteVerdict() Verdict { return Verdict(d.overwriteVerdict.Load()) }

// Starved reports whether overwrites are waiting for space that checkpoints have not freed, as of the last Poll.
func (d *Disk) Starved() bool { return d.starved.Load() }

// Owed returns Sample.Owed of the last Poll.
func (d *Disk) Owed() int64 { return d.owed.Load() }

// SetPurgePossible records whether the metaserver may free space by purging deleted volumes.
func (d *Disk) SetPurgePossible(possible bool) { d.purge.Store(possible) }

// Spend records that n bytes are being written. It returns true if they may exceed the available space. Writes then
// wait, and Poll must be called soon.
func (d *Disk) Spend(n int64) bool {
	spent := d.spent.Add(n)
	upto := d.upto.Load()
	return upto > 0 && spent > upto && d.verdict.CompareAndSwap(uint32(Open), uint32(Low))
}

// Fits reports whether the data file has space for an entry that needs n bytes. The entry may use the margin.
func (d *Disk) Fits(n int64) bool { return d.spent.Load()+n <= d.end.Load() }

// FitsMissed is like Fits for an entry that was committed without this disk, so that no leader has asked for its space.
func (d *Disk) FitsMissed(n int64) bool {
	spent := d.spent.Load() + n
	if spent > d.upto.Load() {
		d.missed.Store(true)
	}
	return spent <= d.missedEnd.Load()
}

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

// Stalled reports whether the last Poll is too old to say anything about the disk.
func (d *Disk) Stalled(now time.Duration) bool {
	return now-time.Duration(d.polled.Load()) > pollAgeMax
}

// Report returns the report for one of so many chunkservers that may write to this disk.
func (d *Disk) Report(leaders int) Report {
	r := Report{Verdict: d.Verdict(), Margin: d.marginReport(int64(leaders))}
	r.Bulk = d.bulk.report(d.spent.Load(), int64(leaders))
	r.PurgePossible = r.Verdict != Open && d.purge.Load()
	share := d.Left() / int64(leaders) / sharesInFlight
	if r.Verdict == Open && (share < plenty || r.Margin.used() || r.Bulk.Verdict != Open) {
		r.Share = max(share, 1)
	}
	return r
}

// marginReport divides the margin among the leaders, from one margin before growth stops.
func (d *Disk) marginReport(leaders int64) Margin {
	spent := d.spent.Load()
	margin := d.margin.Load()
	free := d.end.Load() - spent
	if margin == 0 || free-d.owed.Load() >= 2*margin {
		return Margin{}
	}
	share := func(bytes int64) int64 { return (max(bytes, 0) + leaders - 1) / leaders }
	return Margin{
		Verdict:      max(Low, d.OverwriteVerdict()),
		Overwrites:   share((free - margin/overwriteFloor) / sharesInFlight),
		Locks:        share(free - margin/lockFloor),
		Growth:       share((d.allowanceEnd.Load() - spent) / sharesInFlight),
		VolumeGrowth: d.allowance.Load() / volumeFraction,
	}
}

// Sample is the state of a disk at a poll.
type Sample struct {
	blockstore.Usage
	// Queued is the size of the entries that are on their way to the log and take no space yet, in bytes.
	Queued int64
	// Unapplied is the space that entries may take when they are applied, in bytes. It includes Queued, and the payloads that
	// are stored already: those count as PendingFree, although they may never become free.
	Unapplied int64
	// Owed is the free space that belongs to reserved volumes and to replicas that are being rebuilt, in bytes.
	Owed int64
	// Overdrawn is set if an entry that Overdraw has accepted may not be applied yet.
	Overdrawn bool
}

// FreeBeyond returns the space that can be used while keep bytes above the reserve remain. Overwrites borrow from those,
// so up to two thirds of them may be waiting for a checkpoint.
func (u *Sample) FreeBeyond(keep int64) int64 {
	return u.Free - u.Reserve - u.Unapplied - keep + min(u.PendingFree, keep*2/3)
}

// Shortfall returns how many bytes the disk lacks for what it owes. The volumes' allowances alone cause none.
func (u *Sample) Shortfall(margin int64) int64 {
	return max(u.Owed+KeptFromCatchUps(margin)-(u.Free+u.PendingFree-u.Reserve), 0)
}

// Poll evaluates a disk on which margin bytes above the reserve must stay free. It returns the sample and whether space
// is low. If reclaim is set, the caller should checkpoint everything and truncate the logs to a short tail. now may
// have any origin. Poll is called a few times per second while there are writes or space is low.
func (d *Disk) Poll(now time.Duration, sample func() Sample, margin int64) (u Sample, reclaim, low bool) {
	spent := d.spent.Load() // bytes written during the call count, whether they are in u or not
	u = sample()
	free := u.Free - u.Reserve
	room := free - u.Owed // for growth
	d.margin.Store(margin)
	d.upto.Store(max(1, spent+room-u.Queued-margin))
	d.owed.Store(u.Owed)
	d.end.Store(spent + free - u.Queued)
	d.missedEnd.Store(spent + u.FreeBeyond(KeptFromCatchUps(margin)))
	allowance := max(0, min(room+u.PendingFree-u.Queued, margin)-margin/growthFloor)
	d.allowance.Store(allowance)
	d.allowanceEnd.Store(spent + allowance)
	d.bulk.poll(now, &u, spent, margin)
	gap := now - time.Duration(d.polled.Swap(int64(now)))
	if !u.Overdrawn {
		d.overdraft.Store(0)
	}

	if d.missed.Swap(false) && d.Verdict() != Full { // otherwise the disk was full before
		d.catchUpUntil = now + WaitMax
	}
	verdict, reclaim := d.growth.poll(now, room-margin, u.PendingFree, waitFor(now < d.catchUpUntil))
	d.verdict.Store(uint32(verdict))

	left := free - margin/overwriteFloor - sharesInFlight // an empty share admits nothing
	d.overwrites.since += max(0, gap-pollGapMax)
	overwrites, starved := d.overwrites.poll(now, left, u.PendingFree, waitFor(left+u.PendingFree >= 0))
	d.overwriteVerdict.Store(uint32(overwrites))
	d.starved.Store(overwrites != Open && now-d.overwrites.since >= reclaimWait)

	// The checkpoint starts when overwrites have used half of their space, so that they can continue meanwhile.
	halfUsed := verdict != Open && overwrites == Open && u.PendingFree > left && spent > d.reclaimedSpent
	reclaim = reclaim || starved || halfUsed && now-d.reclaimedAt >= soonEvery
	if reclaim {
		d.reclaimedAt = now
		d.reclaimedSpent = spent
	}
	return u, reclaim, verdict != Open
}

// waitFor returns how long writes wait before they are rejected. hopeful means that a checkpoint or a catch-up should make space.
func waitFor(hopeful bool) time.Duration {
	if hopeful {
		return WaitMax
	}
	return reclaimWait
}

package diskspace

import (
	"sync/atomic"
	"time"
)

// hostPercent is the part of a disk's capacity that the growth of Bulk writes leaves to hosts and to missing replicas. The
// metaserver admits jobs by the same limit (placement.JobShare).
const hostPercent = 5

// BulkShare is a leader's part of the space for jobs. It is zero if plenty is left, or if the disk's release has no such limit.
type BulkShare struct {
	// Verdict is Low or Full. It applies to the growth of Bulk writes once Growth is used up.
	Verdict Verdict
	// Growth is how many bytes they may add until the next report.
	Growth int64
}

// verdict decides about a write by this limit alone.
func (b *BulkShare) verdict(w *Write) Verdict {
	if w.Kind != Bulk || w.Growth == 0 || b.Growth > 0 {
		return Open
	}
	return b.Verdict
}

// bulkSpace tracks the space that is left for jobs.
type bulkSpace struct {
	// end is the value of Disk.spent at which it is used up.
	end     atomic.Int64
	verdict atomic.Uint32
	limit   limit // owned by Poll
}

// poll evaluates a sample that was taken at a value of Disk.spent. Freed space counts as free, so jobs cause no checkpoints.
// Unapplied entries may count twice, so writes wait for a moment before they are rejected.
func (b *bulkSpace) poll(now time.Duration, u *Sample, spent, margin int64) {
	forHosts := max(u.Capacity-u.Reserve-margin, 0) / 100 * hostPercent
	free := u.Free + u.PendingFree - u.Unapplied - u.Owed - u.Reserve - margin - forHosts
	b.end.Store(spent + free)
	verdict, _ := b.limit.poll(now, free-1, 0, reclaimWait)
	b.verdict.Store(uint32(verdict))
}

// report returns the share of one of so many leaders.
func (b *bulkSpace) report(spent, leaders int64) BulkShare {
	left := b.end.Load() - spent
	share := left / leaders / sharesInFlight
	switch {
	case share >= plenty:
		return BulkShare{}
	case left > 0:
		return BulkShare{Verdict: Low, Growth: max(share, 1)}
	}
	return BulkShare{Verdict: max(Low, Verdict(b.verdict.Load()))}
}

// DelaysBulk reports whether jobs have just run out of space. Poll must then be called soon.
func (d *Disk) DelaysBulk() bool { return Verdict(d.bulk.verdict.Load()) == Low }

package diskspace

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Report is what a chunkserver lets one leader write to its disk. The zero value sets no limit. It comes from a disk
// with plenty of space, and from a stalled or failed one.
type Report struct {
	Verdict Verdict
	// Share is how many bytes the leader may write until the next report, if Verdict is Open. 0 means any amount.
	Share int64
	// Margin is set on a nearly full disk. Verdict and Share then apply only to growth.
	Margin Margin
	// Bulk further limits jobs.
	Bulk BulkShare
	// PurgePossible is set if Verdict is not Open, and the metaserver may free space by purging deleted volumes.
	PurgePossible bool
}

// Margin is a leader's part of a disk's margin, in bytes. It is zero if the disk is far from full, or if its release
// admits nothing to the margin.
type Margin struct {
	// Verdict is Low or Full. It applies once Overwrites or Locks is used up.
	Verdict Verdict
	// Overwrites is what the leader may write until the next report, to old or new blocks. Locks is the same for compare
	// and writes.
	Overwrites, Locks int64
	// Growth is the part of Overwrites that volumes may take from their allowances. VolumeGrowth is an allowance.
	Growth, VolumeGrowth int64
}

func (m *Margin) used() bool { return m.Verdict != Open }

// Kind says which parts of the margin a write may use.
type Kind uint8

// The kinds of writes.
const (
	// Ordinary is a host's write.
	Ordinary Kind = iota
	// Lock is a compare and write.
	Lock
	// Bulk is a write of an import, a restore, a move or a flatten. Its growth stops before that of hosts (bulk.go).
	Bulk
)

// WriteID is the same for all retries of a write.
type WriteID struct {
	Chunk     layout.ChunkID
	Offset    uint32
	Initiator layout.InitiatorID
	Seq       layout.Seq
}

// Write is a write that asks for space.
type Write struct {
	WriteID
	Kind Kind
	// Bytes is the space that it allocates. Growth is the part that no checkpoint returns. It may be higher than the
	// truth unless Exact is set.
	Bytes, Growth int64
	Exact         bool
	// Reserved means that the disks keep space for the write, so its Growth is 0.
	Reserved bool
}

// Shares holds the latest report of each chunkserver that sets a limit. The zero value is empty. It is safe for
// concurrent use.
type Shares struct {
	// limited is set if there is a report. Otherwise a write costs one atomic load.
	limited atomic.Bool
	mu      struct {
		sync.Mutex
		of    map[layout.ChunkserverID]*share
		waits waits
	}
}

// share is a report, less the bytes that were written since.
type share struct {
	Report
	expires time.Duration
	grown   map[account]int64 // in bytes; it outlasts the report
	// awaitedUntil is how long a host's write counts as waiting for a purge on this disk.
	awaitedUntil time.Duration
}

// verdict decides about a write to this disk.
func (x *share) verdict(w *Write) Verdict {
	v := x.Verdict
	switch {
	case x.Margin.used() && w.Growth == 0:
		v = Open
	case x.Margin.used() && v != Open:
		v = x.allowanceVerdict(w)
	case v == Open && x.Share <= 0:
		v = Low
	}
	v = max(v, x.Bulk.verdict(w))
	if x.Margin.Overwrites > 0 || w.Kind == Lock && x.Margin.Locks > 0 {
		return v
	}
	return max(v, x.Margin.Verdict)
}

// take deducts an accepted write.
func (x *share) take(w *Write) {
	if w.Kind == Bulk {
		x.Bulk.Growth -= w.Growth
	}
	if !x.Margin.used() {
		x.Share -= w.Bytes
		return
	}
	x.Share -= w.Growth
	x.Margin.Overwrites -= w.Bytes
	x.Margin.Growth -= w.Growth
	if w.Kind == Lock {
		x.Margin.Locks -= w.Bytes
	}
	x.countGrowth(w)
}

// Note records a report, which is valid until it expires.
func (s *Shares) Note(from layout.ChunkserverID, r Report, expires time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.of == nil {
		s.mu.of = map[layout.ChunkserverID]*share{}
		s.mu.waits = waits{}
	}
	switch x := s.mu.of[from]; {
	case r == Report{}:
		delete(s.mu.of, from)
	case x == nil:
		s.mu.of[from] = &share{Report: r, expires: expires}
	default:
		x.Report = r
		x.expires = expires
		x.resetCounts()
	}
	s.limited.Store(len(s.mu.of) > 0)
}

// Expire drops the expired reports, so that a dead or unreachable chunkserver limits no writes.
func (s *Shares) Expire(now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.mu.of, func(_ layout.ChunkserverID, x *share) bool { return now >= x.expires })
	s.mu.waits.expire(now)
	s.limited.Store(len(s.mu.of) > 0)
}

// Missed says what it means if a chunkserver has dropped missed entries. With Open, its disk is not the reason. With Low,
// a checkpoint should make space for them. With Full, none will, because even the allowances are gone.
func (s *Shares) Missed(cs layout.ChunkserverID) Verdict {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch x := s.mu.of[cs]; {
	case x == nil || x.Verdict == Open:
		return Open
	case x.Margin.VolumeGrowth > 0:
		return Low
	}
	return Full
}

// AwaitingPurge returns the disks for which a host's write is waiting that would fail without a purge, sorted.
func (s *Shares) AwaitingPurge(now time.Duration) (disks []layout.ChunkserverID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, x := range s.mu.of {
		if x.PurgePossible && now < x.awaitedUntil {
			disks = append(disks, id)
		}
	}
	slices.Sort(disks)
	return disks
}

// Limited reports whether any chunkserver sets a limit. If not, Take would accept every write.
func (s *Shares) Limited() bool { return s.limited.Load() }

// Take returns the worst verdict of the voters' disks. If that is Open, it takes the write from the share of each. The
// last write of a share may exceed it, so that a write larger than any share is not delayed forever.
//
// A host's write that a purge may save is delayed instead of rejected, and AwaitingPurge then names the disks.
//
// Finding a write's exact growth has a cost. If the verdict depends on it and w.Exact is not set, Take decides nothing.
func (s *Shares) Take(now time.Duration, m *copyset.Members, w *Write) (v Verdict, decided bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	limits := make([]*share, 0, copyset.PeersMax)
	var awaited []*share
	for _, voters := range [...][]uint64{m.Conf.GetVoters(), m.Conf.GetVotersOutgoing()} {
		passesOver := w.Reserved && s.mostHaveSpace(m, voters)
		for _, p := range voters {
			x := s.mu.of[m.Chunkservers[layout.PeerID(p)]]
			if x == nil || slices.Contains(limits, x) || passesOver && x.exhausted() {
				continue
			}
			if !w.Exact && (x.Margin.used() || x.Bulk.verdict(w) != Open) {
				return Low, false
			}
			own := x.verdict(w)
			if x.PurgePossible && w.Kind != Bulk && (own == Full || own == Low && s.mu.waits.halfOver(now, w)) {
				own = Low
				if s.mu.waits.waited(now, w, reclaimWait) { // the report may be older than a deletion that has made space
					awaited = append(awaited, x)
				}
			}
			v = max(v, own)
			limits = append(limits, x)
		}
	}
	v = s.mu.waits.limit(now, w, v)
	switch v {
	case Open:
		for _, x := range limits {
			x.take(w)
		}
	case Low:
		for _, x := range awaited {
			x.awaitedUntil = now + awaitedFor
		}
	case Full: // a purge would not save the write
	}
	return v, true
}

// exhausted reports whether the disk rejects even overwrites.
func (x *share) exhausted() bool { return x.Margin.Verdict == Full && x.Margin.Overwrites <= 0 }

// mostHaveSpace reports whether at most half of the voters' disks are exhausted. One of two can continue alone.
func (s *Shares) mostHaveSpace(m *copyset.Members, voters []uint64) bool {
	exhausted := 0
	for _, p := range voters {
		if x := s.mu.of[m.Chunkservers[layout.PeerID(p)]]; x != nil && x.exhausted() {
			exhausted++
		}
	}
	return 2*exhausted <= len(voters)
}

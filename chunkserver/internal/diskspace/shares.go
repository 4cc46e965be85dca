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
// with plenty of space, from a stalled or failed one, and from a release without reports.
type Report struct {
	Verdict Verdict
	// Share is how many bytes the leader may write until the next report, if Verdict is Open. 0 means any amount.
	Share int64
}

// Shares holds the latest report of each chunkserver that sets a limit. The zero value is empty. It is safe for
// concurrent use.
type Shares struct {
	// limited is set if there is a report. Otherwise a write costs one atomic load.
	limited atomic.Bool
	mu      struct {
		sync.Mutex
		of map[layout.ChunkserverID]*share
	}
}

// share is a report, less the bytes that were written since.
type share struct {
	Report
	expires time.Duration
}

// Note records a report, which is valid until it expires.
func (s *Shares) Note(from layout.ChunkserverID, r Report, expires time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r == Report{}:
		delete(s.mu.of, from)
	case s.mu.of == nil:
		s.mu.of = map[layout.ChunkserverID]*share{from: {r, expires}}
	default:
		s.mu.of[from] = &share{r, expires}
	}
	s.limited.Store(len(s.mu.of) > 0)
}

// Expire drops the expired reports, so that a dead or unreachable chunkserver limits no writes.
func (s *Shares) Expire(now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.mu.of, func(_ layout.ChunkserverID, x *share) bool { return now >= x.expires })
	s.limited.Store(len(s.mu.of) > 0)
}

// Full reports whether a chunkserver has reported that its disk is full.
func (s *Shares) Full(cs layout.ChunkserverID) bool {
	if !s.limited.Load() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.mu.of[cs]
	return x != nil && x.Verdict == Full
}

// Take returns the worst verdict of the voters' disks. If that is Open, it takes n bytes from the share of each. The
// last write of a share may exceed it, so that a write larger than any share is not delayed forever.
func (s *Shares) Take(m *copyset.Members, n int64) Verdict {
	if !s.limited.Load() {
		return Open
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	worst, limits := Open, make([]*share, 0, copyset.PeersMax)
	for _, voters := range [...][]uint64{m.Conf.GetVoters(), m.Conf.GetVotersOutgoing()} {
		for _, p := range voters {
			x := s.mu.of[m.Chunkservers[layout.PeerID(p)]]
			if x == nil || slices.Contains(limits, x) {
				continue
			}
			if worst, limits = max(worst, x.Verdict), append(limits, x); x.Share <= 0 {
				worst = max(worst, Low)
			}
		}
	}
	if worst == Open {
		for _, x := range limits {
			x.Share -= n
		}
	}
	return worst
}

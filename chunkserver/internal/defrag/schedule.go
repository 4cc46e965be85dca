package defrag

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

const (
	// A pass is due after a turnover of 1/usedShare of the data, or of 1/freeShare of the free space. The second limit
	// returns blocks before writes have to use their gaps.
	usedShare = 16
	freeShare = 4
	// On a nearly full disk, it still takes 1/fullShare of the data.
	fullShare = 256
	// After slowEvery, a turnover of 1/slowShare of the data is enough.
	slowEvery = 24 * time.Hour
	slowShare = 1024
)

// schedule decides when a pass begins. A pass reads all extent maps, so it must be paid for by changes.
type schedule struct {
	// began is when the last pass began.
	began time.Time
	// previous is the store's turnover at the previous decision, and covered the one before the last pass. Later changes
	// may have been too recent for that pass.
	previous, covered int64
}

// due reports whether a pass should begin now. The first one always does, because earlier changes are unknown.
func (s *schedule) due(now time.Time, turnover int64, u blockstore.Usage) bool {
	least := min(u.Used/usedShare, max((u.Free-u.Reserve)/freeShare, u.Used/fullShare))
	if now.Sub(s.began) >= slowEvery {
		least = u.Used / slowShare
	}

	due := s.began.IsZero() || turnover-s.covered > least
	if due {
		s.began = now
		s.covered = s.previous
	}
	s.previous = turnover
	return due
}

package volumes

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/volume"
	"go.uber.org/zap"
)

// movesLogEvery is the minimum interval between log lines about paths that came back from other gateways.
const movesLogEvery = 10 * time.Second

// moves counts and logs the paths that came back from other gateways. Each log line describes one move and gives the
// number of moves since the previous line.
type moves struct {
	log   *zap.Logger
	total atomic.Uint64

	mu struct {
		sync.Mutex
		since  uint64
		logged time.Time
	}
}

// note counts a move.
func (m *moves) note(e volume.Move) {
	m.total.Add(1)
	m.mu.Lock()
	m.mu.since++
	since := m.mu.since
	now := time.Now()
	due := now.Sub(m.mu.logged) >= movesLogEvery
	if due {
		m.mu.since = 0
		m.mu.logged = now
	}
	m.mu.Unlock()
	if due {
		m.log.Info("an initiator's path came back from another gateway", zap.Uint64("volume", uint64(e.Volume)),
			zap.String("initiator", e.Initiator), zap.Duration("lasted", e.Lasted), zap.Duration("pause", e.Pause), zap.Uint64("moves", since))
	}
}

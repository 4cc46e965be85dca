package portal

import (
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
)

// Stats are cumulative since the portal started, unless a field is marked as current.
type Stats struct {
	Conns, Logins, Sessions    int // current: connections, connections in login, sessions
	MemoryUsed, MemoryMax      int64
	Refused                    uint64
	LoginsDone, LoginsFailed   uint64
	LoginTimeouts              uint64
	AuthFailed, HeldOff        uint64 // CHAP attempts that failed; attempts refused because of earlier failures
	PingTimeouts, SendTimeouts uint64
	ProtocolErrors             uint64
	Panics                     uint64
	BytesIn                    uint64
	Session                    session.Stats
}

// counters are the Stats that are updated as events happen.
type counters struct {
	refused, loginsDone, loginsFailed, loginTimeouts   atomic.Uint64
	pingTimeouts, sendTimeouts, protocolErrors, panics atomic.Uint64
	authFailed, heldOff                                atomic.Uint64
	bytesIn                                            atomic.Uint64

	mu struct {
		sync.Mutex
		ended session.Stats // totals of ended sessions
	}
}

// end adds the counts of an ended session.
func (c *counters) end(s session.Stats) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.ended = add(c.mu.ended, s)
}

// ended returns the counts of the ended sessions.
func (c *counters) ended() session.Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.ended
}

func add(a, b session.Stats) session.Stats {
	return session.Stats{
		Commands: a.Commands + b.Commands, Failed: a.Failed + b.Failed, ReadBytes: a.ReadBytes + b.ReadBytes, WriteBytes: a.WriteBytes + b.WriteBytes,
		R2Ts: a.R2Ts + b.R2Ts, Aborted: a.Aborted + b.Aborted, Fenced: a.Fenced + b.Fenced,
		Rejected: a.Rejected + b.Rejected, Dropped: a.Dropped + b.Dropped, Spoiled: a.Spoiled + b.Spoiled, MemoryWait: a.MemoryWait + b.MemoryWait,
	}
}

// Stats returns the counters.
func (p *Portal) Stats() Stats {
	c := &p.counters
	total := c.ended()
	runners := p.runners()
	for _, r := range runners {
		r.mu.Lock()
		total = add(total, r.engine.Stats())
		r.mu.Unlock()
	}
	s := Stats{
		Sessions: len(runners), Refused: c.refused.Load(),
		LoginsDone: c.loginsDone.Load(), LoginsFailed: c.loginsFailed.Load(), LoginTimeouts: c.loginTimeouts.Load(),
		AuthFailed: c.authFailed.Load(), HeldOff: c.heldOff.Load(),
		PingTimeouts: c.pingTimeouts.Load(), SendTimeouts: c.sendTimeouts.Load(),
		ProtocolErrors: c.protocolErrors.Load(), Panics: c.panics.Load(),
		BytesIn: c.bytesIn.Load(), Session: total,
	}
	s.MemoryUsed, s.MemoryMax = p.pool.Used()
	p.mu.Lock()
	s.Conns = len(p.mu.conns)
	s.Logins = p.mu.logins
	p.mu.Unlock()
	return s
}

package quiesce

import (
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Incarnation is the number under which a process vouches for its groups (I2). It is never 0.
type Incarnation uint64

// Liveness tracks the beats between this process and the others. It is safe for concurrent use.
type Liveness struct {
	missesMax int
	mu        struct {
		sync.Mutex
		own   Incarnation
		heard map[layout.ChunkserverID]*sign
	}
}

// sign is the last beat received from a process.
type sign struct {
	incarnation Incarnation
	missed      int // periods since
	lost        bool
}

// NewLiveness returns the tracker of a process that has just started. A period lasts periodTicks. A process is lost
// once it has been silent for enough whole periods to cover electionTicks.
func NewLiveness(own Incarnation, periodTicks, electionTicks int) *Liveness {
	// The first period may have begun before the last beat.
	p := &Liveness{missesMax: (electionTicks+periodTicks-1)/periodTicks + 1}
	p.mu.own = max(own, 1)
	p.mu.heard = map[layout.ChunkserverID]*sign{}
	return p
}

// Own returns this process's incarnation.
func (p *Liveness) Own() Incarnation {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.own
}

// Renew starts a new incarnation. The process stops vouching for the groups that made requests in the old one.
func (p *Liveness) Renew() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.own = max(p.mu.own+1, 1)
}

// Heard records a beat. It reports whether the process was known under a different incarnation.
func (p *Liveness) Heard(cs layout.ChunkserverID, in Incarnation) (renewed bool) {
	if in == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.mu.heard[cs]
	if s == nil {
		s = &sign{incarnation: in}
		p.mu.heard[cs] = s
	}
	renewed = s.incarnation != in
	*s = sign{incarnation: in}
	return renewed
}

// Trust reports whether the process is alive in the given incarnation. If so, the call counts as a beat, because the
// caller has just received a message from that process.
func (p *Liveness) Trust(cs layout.ChunkserverID, in Incarnation) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.mu.heard[cs]
	if s == nil || s.lost || s.incarnation != in {
		return false
	}
	s.missed = 0
	return true
}

// Alive reports whether beats are arriving from the process.
func (p *Liveness) Alive(cs layout.ChunkserverID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.mu.heard[cs]
	return s != nil && !s.lost
}

// Tick ends a period and returns the newly lost processes. Periods missed while this process was suspended are not made
// up, so the others get a full timeout after it resumes.
func (p *Liveness) Tick() (lost []layout.ChunkserverID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for cs, s := range p.mu.heard {
		if s.lost {
			continue
		}
		s.missed++
		if s.missed >= p.missesMax {
			s.lost = true
			lost = append(lost, cs)
		}
	}
	slices.Sort(lost)
	return lost
}

// Delay returns how many ticks, at least 1, a follower waits before it campaigns after losing its leader's process. The
// copyset id spreads the delays over an election timeout. The followers of a group have different ranks, and each rank
// adds half a timeout.
func Delay(id layout.CopysetID, rank, electionTicks int) int {
	spread := uint64(id) * 0x9e3779b97f4a7c15 >> 32
	return 1 + int(spread%uint64(electionTicks)) + rank*max(electionTicks/2, 1)
}

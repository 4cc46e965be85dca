package bufferpool

import "sync"

// bases tracks the base reservations that sessions start with. They are reserved in advance, so that data and the
// larger reservations of existing sessions cannot lock out a new session.
type bases struct {
	sync.Mutex
	size     int64 // bytes of one
	expected int   // number reserved in advance
	sessions int   // number in use
	spare    int64 // reservable bytes left after ReserveBases
}

// ReserveBases reserves size bytes for each of the given number of future sessions, or for fewer if they would need
// more than half of the reservable memory. Call it once, before the first session.
func (p *Pool) ReserveBases(sessions int, size int64) {
	p.bases.Lock()
	defer p.bases.Unlock()
	n := min(int64(sessions), p.reservable()/2/size)
	p.bases.size = size
	p.bases.expected = int(n)
	p.used.Add(n * size)
	p.reserved.Add(n * size)
	p.bases.spare = p.unreserved()
}

// AcquireBase takes a base reservation and returns its size in bytes, or fails with ErrLimit.
func (p *Pool) AcquireBase() (int64, error) {
	p.bases.Lock()
	defer p.bases.Unlock()
	if p.bases.sessions >= p.bases.expected {
		if err := p.Reserve(p.bases.size); err != nil {
			return 0, err
		}
	}
	p.bases.sessions++
	return p.bases.size, nil
}

// ReleaseBase returns a base reservation.
func (p *Pool) ReleaseBase() {
	p.bases.Lock()
	defer p.bases.Unlock()
	if p.bases.sessions > p.bases.expected {
		p.Unreserve(p.bases.size)
	}
	p.bases.sessions--
}

// Extend reserves n more bytes for a session and reports whether it did. It grants at most a quarter of the remaining
// reservable memory, to leave some for other sessions.
func (p *Pool) Extend(n int64) bool { return n <= p.unreserved()/4 && p.Reserve(n) == nil }

// HasHeadroom reports whether at least half of the memory that was reservable after ReserveBases remains, and at least
// an eighth of the limit is free. It counts pending bytes as taken.
func (p *Pool) HasHeadroom(pending int64) bool {
	p.bases.Lock()
	half := p.bases.spare / 2
	p.bases.Unlock()
	return p.unreserved()-pending >= half && p.Free()-pending >= p.limit/8
}

// reservable returns the part of the limit that can be reserved.
func (p *Pool) reservable() int64 { return p.limit / 4 * 3 }

// unreserved returns the bytes that can still be reserved.
func (p *Pool) unreserved() int64 { return p.reservable() - p.reserved.Load() }

// unused returns the bytes of the base reservations that no session is using.
func (p *Pool) unused() int64 {
	p.bases.Lock()
	defer p.bases.Unlock()
	return int64(max(0, p.bases.expected-p.bases.sessions)) * p.bases.size
}

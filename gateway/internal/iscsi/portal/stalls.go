package portal

import (
	"maps"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

// stallFor is how long a stall is remembered. A host that still wants the path logs in again, and renews it.
const stallFor = 5 * time.Minute

// pathKey identifies the connections of a host to a target between two addresses.
type pathKey struct {
	target.Login
	// host is an IP address, and portal a HOST:PORT.
	host, portal string
}

// stall is the state of a suspect path.
type stall struct {
	// first is when data first stalled, or zero if the path is only suspect. last is when the entry was last renewed.
	first, last time.Time
	// refusedUntil is when the host may log in again after a reset.
	refusedUntil time.Time
	// isid is that of the session that has last renewed the entry.
	isid pdu.ISID
	mtu  uint32
	// responds means that small packets pass, so the host is not just off.
	responds bool
}

// stalls holds the paths that are suspect or have stalled, until data passes again.
type stalls struct {
	mu  sync.Mutex
	all map[pathKey]stall
}

// renew changes the entry of a path, and creates it if there is room.
func (t *stalls) renew(key pathKey, isid pdu.ISID, change func(*stall)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, known := t.all[key]
	if !known && len(t.all) >= awayMax {
		return
	}
	if t.all == nil {
		t.all = map[pathKey]stall{}
	}
	s.last = time.Now()
	s.isid = isid
	change(&s)
	t.all[key] = s
}

// suspect puts the next connection of a path on trial, and has no other effect.
func (t *stalls) suspect(key pathKey, isid pdu.ISID) { t.renew(key, isid, func(*stall) {}) }

// add records that a path is stalled, and reports whether that is new.
func (t *stalls) add(key pathKey, isid pdu.ISID, mtu uint32, responds, reset bool) (first bool) {
	t.renew(key, isid, func(s *stall) {
		if first = s.first.IsZero(); first {
			s.first = s.last
		}
		if reset {
			s.refusedUntil = s.last.Add(awayFor)
		}
		s.mtu = mtu
		s.responds = s.responds || responds
	})
	return first
}

func (t *stalls) refuses(key pathKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Now().Before(t.all[key].refusedUntil)
}

func (t *stalls) wasReset(key pathKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.all[key].refusedUntil.IsZero()
}

func (t *stalls) remove(key pathKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.all, key)
}

func (t *stalls) get(key pathKey) (s stall, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, known = t.all[key]
	return s, known
}

// Stall is a path on which the host responds, but data does not get through.
type Stall struct {
	target.Login
	// Host is the host's IP address, and Portal the local address.
	Host, Portal string
	// MTU is the size of the packets that the connection has tried.
	MTU   uint32
	Since time.Time
}

// Stalls returns the paths that are stalled, in no particular order.
func (p *Portal) Stalls() (out []Stall) {
	t := &p.stalls
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.all, func(_ pathKey, s stall) bool { return time.Since(s.last) > stallFor })
	for key, s := range t.all {
		if s.responds {
			out = append(out, Stall{key.Login, key.host, key.portal, s.mtu, s.first})
		}
	}
	return out
}

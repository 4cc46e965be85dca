package portal

import (
	"maps"
	"sync"
	"time"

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

// stall is the state of a path on which data has stalled.
type stall struct {
	first, last time.Time
	mtu         uint32
	// evicted means that the last stall has reset the connection.
	evicted bool
	// responds means that small packets pass, so the host is not just off.
	responds bool
}

// stalls holds the paths that have stalled, until data passes again.
type stalls struct {
	mu  sync.Mutex
	all map[pathKey]stall
}

// add records that a path is stalled, and reports whether that is new.
func (t *stalls) add(key pathKey, mtu uint32, responds, evicted bool) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, known := t.all[key]
	if !known {
		if len(t.all) >= awayMax {
			return false
		}
		s.first = time.Now()
	}
	if t.all == nil {
		t.all = map[pathKey]stall{}
	}
	t.all[key] = stall{first: s.first, last: time.Now(), mtu: mtu, evicted: evicted, responds: s.responds || responds}
	return !known
}

// noteLogin is called for each attempt to log in, and reports whether to refuse it.
func (t *stalls) noteLogin(key pathKey) (refuse bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, known := t.all[key]
	if !known {
		return false
	}
	s.responds = true
	t.all[key] = s
	return s.evicted && time.Since(s.last) < awayFor
}

func (t *stalls) remove(key pathKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.all, key)
}

func (t *stalls) has(key pathKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, known := t.all[key]
	return known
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

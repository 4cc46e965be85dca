package chunkclient

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Options tune a Router. The zero value of a field means its default.
type Options struct {
	// Attempt is how long a request may make no progress before another chunkserver is tried. Responses to earlier
	// requests to the same chunkserver count as progress. A request waits up to 20 times as long while its chunkserver
	// confirms that it still leads the copyset. The default is 1.5 s.
	Attempt time.Duration
	// Patient lets a request outlast the deadline of its context while its leader confirms that it is only slow. The
	// deadline then detects a copyset that is unavailable, and discards no slow success. Such a request ends with its
	// response, when the confirmations stop, or when the router is closed.
	Patient bool
	// WindowMax limits each chunkserver's congestion window, in bytes. One small and one large request always fit. By
	// default there is no limit.
	WindowMax int64
	// Cluster is the cluster id. Chunkservers of other clusters refuse the connection.
	Cluster []byte
	// Identity authenticates this machine to the chunkservers. If nil, streams do not use TLS.
	Identity *trust.Identity
	// StreamEnded is called when a stream to a chunkserver has ended, before its requests fail. It must not block, and may be
	// nil.
	StreamEnded func()
	// Dial creates the link to a chunkserver's address. The default uses a stream. Tests replace it.
	Dial func(address string) (Link, error)
	// Below returns a random duration below d, for backoff jitter. The default uses math/rand. Tests replace it.
	Below func(d time.Duration) time.Duration
}

// Directory maps copysets to chunkservers, and those to addresses.
type Directory struct {
	// Members are the chunkservers that hold a voting peer of each copyset.
	Members map[layout.CopysetID][]layout.ChunkserverID
	// Learners are those with the other peers. A copyset's only voter may have lost its place to one of them since, so they are
	// tried when it fails.
	Learners map[layout.CopysetID][]layout.ChunkserverID
	// Addresses are the chunkservers' HOST:PORT.
	Addresses map[layout.ChunkserverID]string
	// Lost are the chunkservers that a salvage has removed. The router never uses them again, even if they are still
	// members, or a later directory does not list them.
	Lost []layout.ChunkserverID
}

// Router sends requests to the leaders of copysets.
type Router struct {
	opts     Options
	calls    sync.Pool // of cleared *Call
	created  time.Time
	sharing  sharing
	gaps     gaps
	latest   latestResponse
	counters counters
	mu       struct {
		sync.RWMutex
		dir     Directory
		leaders map[layout.CopysetID]layout.ChunkserverID
		links   map[layout.ChunkserverID]*link
		lost    map[layout.ChunkserverID]bool
		closed  bool
		// nextTest is the earliest time of the next TestLinks.
		nextTest time.Time
	}
}

type link struct {
	Link
	flow    flow
	address string
	// named is set if the stream names its chunkserver. All do once there is a lost chunkserver, which may return at
	// the address of its replacement.
	named bool
}

// NewRouter returns a router with an empty directory.
func NewRouter(opts Options) *Router {
	if opts.Attempt == 0 {
		opts.Attempt = 1500 * time.Millisecond
	}
	if opts.WindowMax == 0 {
		opts.WindowMax = math.MaxInt64
	}
	if opts.StreamEnded == nil {
		opts.StreamEnded = func() {}
	}
	r := &Router{opts: opts, created: time.Now()}
	if opts.Below == nil {
		r.opts.Below = rand.N[time.Duration]
	}
	r.mu.leaders = map[layout.CopysetID]layout.ChunkserverID{}
	r.mu.links = map[layout.ChunkserverID]*link{}
	r.mu.lost = map[layout.ChunkserverID]bool{}
	return r
}

// SetDirectory replaces the router's directory. It retains d, which the caller must not modify afterwards.
//
// A copyset that d lacks keeps its last members. After a move, the old copy of a volume is no longer exported, but only it
// knows the outcomes of the requests that got no response.
func (r *Router) SetDirectory(d Directory) {
	r.mu.Lock()
	var old []*link
	members := make(map[layout.CopysetID][]layout.ChunkserverID, len(d.Members))
	maps.Copy(members, r.mu.dir.Members)
	maps.Copy(members, d.Members)
	d.Members = members
	r.removeLostLocked(d)
	for id, all := range members {
		if len(all) == 1 && len(r.mu.dir.Members[id]) == 2 { // a takeover: the last leader may be silent
			delete(r.mu.leaders, id)
		}
	}
	r.mu.dir = d
	for id, l := range r.mu.links {
		if d.Addresses[id] != l.address || !r.allowedLocked(id, l) {
			old = append(old, l)
			delete(r.mu.links, id)
		}
	}
	r.mu.Unlock()
	for _, l := range old {
		l.Close()
	}
}

// removeLostLocked records the lost chunkservers of d. It forgets them as leaders, and removes them from d.Members.
func (r *Router) removeLostLocked(d Directory) {
	for _, cs := range d.Lost {
		r.mu.lost[cs] = true
	}
	if len(r.mu.lost) == 0 {
		return
	}
	lost := func(cs layout.ChunkserverID) bool { return r.mu.lost[cs] }
	maps.DeleteFunc(r.mu.leaders, func(_ layout.CopysetID, cs layout.ChunkserverID) bool { return lost(cs) })
	for id, members := range d.Members {
		if slices.ContainsFunc(members, lost) {
			d.Members[id] = slices.DeleteFunc(slices.Clone(members), lost)
		}
	}
}

// allowedLocked reports whether a link cannot reach a lost chunkserver.
func (r *Router) allowedLocked(cs layout.ChunkserverID, l *link) bool {
	return !r.mu.lost[cs] && (l.named || len(r.mu.lost) == 0)
}

// Close closes all links, which fails all calls.
func (r *Router) Close() {
	r.mu.Lock()
	links := r.mu.links
	r.mu.links = nil
	r.mu.closed = true
	r.mu.Unlock()
	for _, l := range links {
		l.Close()
	}
}

// route returns the link to use for a copyset: to the leader if known, otherwise to the member after past, or the first
// member. failed means that past did not even say whether it leads.
func (r *Router) route(id layout.CopysetID, past layout.ChunkserverID, failed bool) (*link, layout.ChunkserverID, error) {
	r.mu.RLock()
	cs, known := r.mu.leaders[id]
	members := r.mu.dir.Members[id]
	if failed && len(members) == 1 {
		members = slices.DeleteFunc(slices.Concat(members, r.mu.dir.Learners[id]), func(cs layout.ChunkserverID) bool { return r.mu.lost[cs] })
	}
	if !known && len(members) > 0 {
		cs = members[(slices.Index(members, past)+1)%len(members)]
	}
	l := r.mu.links[cs]
	address := r.mu.dir.Addresses[cs]
	closed := r.mu.closed
	r.mu.RUnlock()
	switch {
	case closed:
		return nil, 0, ErrClosed
	case l != nil:
		return l, cs, nil
	case cs == 0:
		return nil, 0, fmt.Errorf("chunkclient: unknown copyset %d", id)
	case address == "":
		return nil, cs, fmt.Errorf("chunkclient: no known address for chunkserver %d", cs)
	}
	l, err := r.connect(cs, address)
	return l, cs, err
}

// connect creates the link to a chunkserver, or returns the one that another caller created concurrently.
func (r *Router) connect(cs layout.ChunkserverID, address string) (*link, error) {
	r.mu.RLock()
	l := &link{flow: flow{router: r}, address: address, named: len(r.mu.lost) > 0}
	r.mu.RUnlock()
	var err error
	if r.opts.Dial == nil {
		l.Link = r.dial(cs, address, l.named)
	} else {
		l.Link, err = r.opts.Dial(address)
	}
	if err != nil {
		return nil, err
	}
	l.flow.link = l.Link
	r.mu.Lock()
	if other := r.mu.links[cs]; other != nil || r.mu.closed || !r.allowedLocked(cs, l) {
		r.mu.Unlock()
		l.Close()
		if other == nil {
			return nil, ErrClosed
		}
		return other, nil
	}

	r.mu.links[cs] = l
	r.mu.Unlock()
	return l, nil
}

// setLeader caches cs as the leader of id. If cs is 0, it drops the cached leader if that is still was. A lost
// chunkserver is never cached, so no hint leads to it.
func (r *Router) setLeader(id layout.CopysetID, was, cs layout.ChunkserverID) {
	r.mu.RLock()
	cur := r.mu.leaders[id]
	r.mu.RUnlock()
	if cur == cs || (cs == 0 && cur != was) {
		return
	}
	r.mu.Lock()
	if cs == 0 || r.mu.lost[cs] {
		delete(r.mu.leaders, id)
	} else {
		r.mu.leaders[id] = cs
	}
	r.mu.Unlock()
}

func (r *Router) isClosed() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.closed
}

// now returns the time since the Unix epoch. It ignores changes of the wall clock after the router was created.
func (r *Router) now() time.Duration {
	return time.Duration(r.created.UnixNano()) + time.Since(r.created)
}

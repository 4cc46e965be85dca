package chunkclient

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// backoffMin and backoffMax bound the exponential, jittered backoff before a retry.
	backoffMin, backoffMax = 2 * time.Millisecond, 200 * time.Millisecond
	// hintsMax is the number of leader hints that are followed without backoff.
	hintsMax = 3
)

// Options tune a Router. The zero value of a field means its default.
type Options struct {
	// Attempt is how long to wait for one chunkserver's response before trying another. The default is 1.5 s.
	Attempt time.Duration
	// Cluster is the cluster id. Chunkservers of other clusters refuse the connection.
	Cluster []byte
	// Identity authenticates this machine to the chunkservers. If nil, streams do not use TLS.
	Identity *trust.Identity
	// Dial creates the link to a chunkserver's address. The default uses a stream. Tests replace it.
	Dial func(address string) (Link, error)
	// Below returns a random duration below d, for backoff jitter. The default uses math/rand. Tests replace it.
	Below func(d time.Duration) time.Duration
}

// Directory maps copysets to chunkservers, and those to addresses.
type Directory struct {
	// Members are the chunkservers that hold a voting peer of each copyset.
	Members map[layout.CopysetID][]layout.ChunkserverID
	// Addresses are the chunkservers' HOST:PORT.
	Addresses map[layout.ChunkserverID]string
	// Lost are the chunkservers that a salvage has removed. The router never uses them again, even if they are still
	// members, or a later directory does not list them.
	Lost []layout.ChunkserverID
}

// Router sends requests to the leaders of copysets.
type Router struct {
	opts Options
	// streams is set unless the caller has replaced Options.Dial.
	streams bool
	calls   sync.Pool // of cleared *Call
	mu      struct {
		sync.RWMutex
		dir     Directory
		leaders map[layout.CopysetID]layout.ChunkserverID
		links   map[layout.ChunkserverID]*link
		lost    map[layout.ChunkserverID]bool
		closed  bool
	}
}

type link struct {
	Link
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
	r := &Router{opts: opts, streams: opts.Dial == nil}
	if r.streams {
		r.opts.Dial = func(address string) (Link, error) { return r.dial(0, address) }
	}

	if opts.Below == nil {
		r.opts.Below = rand.N[time.Duration]
	}
	r.mu.leaders = map[layout.CopysetID]layout.ChunkserverID{}
	r.mu.links = map[layout.ChunkserverID]*link{}
	r.mu.lost = map[layout.ChunkserverID]bool{}
	return r
}

// SetDirectory replaces the router's directory. It retains d, which the caller must not modify afterwards.
func (r *Router) SetDirectory(d Directory) {
	r.mu.Lock()
	var old []*link
	r.mu.dir = r.withoutLostLocked(d)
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

// withoutLostLocked records the lost chunkservers of d. It forgets them as leaders, and returns d without them as
// members.
func (r *Router) withoutLostLocked(d Directory) Directory {
	for _, cs := range d.Lost {
		r.mu.lost[cs] = true
	}
	if len(r.mu.lost) == 0 {
		return d
	}
	lost := func(cs layout.ChunkserverID) bool { return r.mu.lost[cs] }
	maps.DeleteFunc(r.mu.leaders, func(_ layout.CopysetID, cs layout.ChunkserverID) bool { return lost(cs) })
	d.Members = maps.Clone(d.Members)
	for id, members := range d.Members {
		if slices.ContainsFunc(members, lost) {
			d.Members[id] = slices.DeleteFunc(slices.Clone(members), lost)
		}
	}
	return d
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
// member.
func (r *Router) route(id layout.CopysetID, past layout.ChunkserverID) (*link, layout.ChunkserverID, error) {
	r.mu.RLock()
	cs, known := r.mu.leaders[id]
	members := r.mu.dir.Members[id]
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
	l := &link{address: address, named: len(r.mu.lost) > 0}
	r.mu.RUnlock()
	var err error
	if l.named && r.streams {
		l.Link, err = r.dial(cs, address)
	} else {
		l.Link, err = r.opts.Dial(address)
	}
	if err != nil {
		return nil, err
	}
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

// Attempt holds the retry state of a request in flight.
type Attempt struct {
	router  *Router
	call    *Call
	cs      layout.ChunkserverID
	past    layout.ChunkserverID // the last chunkserver that failed; try another next
	hints   int
	backoff time.Duration
	err     error
	open    bool
}

// Open reports whether an earlier try of the request may have taken effect, or still may, because it got no response or
// an inconclusive one.
func (a *Attempt) Open() bool { return a.open }

// Begin sends req for the first time. dst receives the data of a read. The caller must then call End.
func (r *Router) Begin(a *Attempt, req *chunkwire.Request, dst []byte) {
	*a = Attempt{router: r, backoff: backoffMin}
	a.start(req, dst)
}

func (a *Attempt) start(req *chunkwire.Request, dst []byte) {
	a.call, _ = a.router.calls.Get().(*Call)
	if a.call == nil {
		a.call = NewCall()
	}
	a.call.Request, a.call.Dst = *req, dst
	l, cs, err := a.router.route(req.Copyset, a.past)
	a.cs = cs
	if err != nil {
		a.call.finish(func(c *Call) { c.Err = err })
		return
	}
	l.Start(a.call)
}

// End waits for a final response, retrying as often as needed. It returns an error if ctx is done, stop is closed
// (ErrStopped) or the router is closed. A mutation may or may not have taken effect in those cases.
//
// If again is not nil, it is called before each retry to update the request. An error from it stops the retries.
func (a *Attempt) End(ctx context.Context, stop <-chan struct{}, again func(*chunkwire.Request) error) (chunkwire.Result, error) {
	for {
		resp, answered, err := a.wait(ctx, stop)
		if err != nil {
			return chunkwire.Result{}, err
		}
		if answered {
			return resp, nil
		}
		req, dst := a.call.Request, a.call.Dst
		if err := a.pause(ctx, stop); err != nil {
			return chunkwire.Result{}, err
		}
		if again != nil {
			if err := again(&req); err != nil {
				return chunkwire.Result{}, err
			}
		}
		a.start(&req, dst)
	}
}

// Do calls Begin and End.
func (r *Router) Do(ctx context.Context, req *chunkwire.Request, dst []byte) (chunkwire.Result, error) {
	var a Attempt
	r.Begin(&a, req, dst)
	return a.End(ctx, nil, nil)
}

// wait waits for one response. answered is false if the request has to be retried.
func (a *Attempt) wait(ctx context.Context, stop <-chan struct{}) (resp chunkwire.Result, answered bool, err error) {
	c := a.call
	if over, err := a.await(ctx, stop); !over {
		return chunkwire.Result{}, false, err
	}
	if c.Err == nil {
		return a.judge(c)
	}
	if errors.Is(c.Err, ErrClosed) && a.router.isClosed() {
		return chunkwire.Result{}, false, ErrClosed
	}
	a.err, a.open = c.Err, true
	a.router.setLeader(c.Request.Copyset, a.cs, 0)
	a.past = a.cs
	return chunkwire.Result{}, false, nil
}

// await waits until the call is over, or abandons it: permanently if it returns an error, otherwise to retry elsewhere.
func (a *Attempt) await(ctx context.Context, stop <-chan struct{}) (over bool, err error) {
	c := a.call
	select {
	case <-c.done:
		return true, nil
	default:
	}
	late := c.within(a.router.opts.Attempt)
	defer c.timer.Stop()
	select {
	case <-c.done:
		return true, nil
	case <-ctx.Done():
		err = fmt.Errorf("chunkclient: copyset %d: %w (last: %w)", c.Request.Copyset, context.Cause(ctx), a.last())
	case <-stop:
		err = ErrStopped
	case <-late:
	}
	if !c.Forget() {
		<-c.done
		return true, nil
	}
	// The link may still hold the forgotten call, so continue with a copy.
	a.call = &Call{Request: c.Request, Dst: c.Dst, done: make(chan struct{}, 1)}
	if err == nil {
		a.err, a.open = fmt.Errorf("chunkserver %d did not answer within %v", a.cs, a.router.opts.Attempt), true
		a.router.setLeader(c.Request.Copyset, a.cs, 0)
		a.past = a.cs
	}
	return false, err
}

func (r *Router) isClosed() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.closed
}

// judge decides whether a response is final.
func (a *Attempt) judge(c *Call) (chunkwire.Result, bool, error) {
	id := c.Request.Copyset
	switch c.Response.Status {
	case chunkwire.NotLeader:
		a.err = fmt.Errorf("chunkserver %d does not lead copyset %d", a.cs, id)
		a.router.setLeader(id, a.cs, c.Response.Leader)
		if c.Response.Leader != 0 && c.Response.Leader != a.cs && a.hints < hintsMax {
			a.hints++
			a.backoff = 0
		}
		a.past = a.cs
		return chunkwire.Result{}, false, nil
	case chunkwire.NoSuchCopyset:
		a.err = fmt.Errorf("chunkserver %d has no peer of copyset %d", a.cs, id)
		a.router.setLeader(id, a.cs, 0)
		a.past = a.cs
		return chunkwire.Result{}, false, nil
	case chunkwire.Busy, chunkwire.NotReady:
		a.open = a.open || c.Response.Status == chunkwire.NotReady
		a.err = fmt.Errorf("chunkserver %d: copyset %d: %s", a.cs, id, c.Response.Message)
		return chunkwire.Result{}, false, nil
	case chunkwire.IO:
		a.open = true
		a.err = fmt.Errorf("chunkserver %d: copyset %d: disk: %s", a.cs, id, c.Response.Message)
		a.router.setLeader(id, a.cs, 0)
		a.past = a.cs
		return chunkwire.Result{}, false, nil
	}
	a.router.setLeader(id, a.cs, a.cs)
	resp := c.Response
	c.reset()
	a.router.calls.Put(c)
	a.call = nil
	return resp, true, nil
}

func (a *Attempt) pause(ctx context.Context, stop <-chan struct{}) error {
	if a.backoff == 0 {
		a.backoff = backoffMin
		return nil
	}
	d := a.backoff/2 + a.router.opts.Below(a.backoff)
	a.backoff = min(2*a.backoff, backoffMax)
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-stop:
		return ErrStopped
	case <-ctx.Done():
		return fmt.Errorf("chunkclient: %w (last: %w)", context.Cause(ctx), a.last())
	}
}

func (a *Attempt) last() error {
	if a.err == nil {
		return errors.New("no answer yet")
	}
	return a.err
}

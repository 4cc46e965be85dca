package san

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

const (
	// loginsMax is the number of logins of a pool.
	loginsMax = 4
	// pingEvery is how often an idle login is checked. Targets close a connection that ignores their own pings.
	pingEvery = 5 * time.Second
	// idleMax is the time after which an unused login is closed.
	idleMax = 10 * time.Minute
)

// pool has the logins to one target. It opens another only while all are in use.
type pool struct {
	endpoint endpoint
	claim    claim
	sources  int // guarded by Client.mu

	// places has an element for each busy slot, and background for each call in the background that has or awaits one.
	places, background chan struct{}
	stop               context.CancelFunc
	stopped            chan struct{}

	mu    sync.Mutex
	slots [loginsMax]slot
}

// slot is the place of a login. Whoever has set busy owns the other fields.
type slot struct {
	busy  bool
	index int
	isid  [6]byte
	login *login // nil if there is none
	used  time.Time
}

// join returns the pool of an endpoint. Each call needs a call of leave.
func (c *Client) join(e endpoint) *pool {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pools[e]
	if p == nil {
		ctx, stop := context.WithCancel(context.Background())
		p = &pool{
			endpoint: e, claim: c.claimLocked(e.target, false), stop: stop, stopped: make(chan struct{}),
			places: make(chan struct{}, loginsMax), background: make(chan struct{}, loginsMax-1),
		}
		for i := range p.slots {
			p.slots[i] = slot{index: i, isid: c.isid(p.claim, i)}
		}
		c.pools[e] = p
		go p.keepAlive(ctx)
	}
	p.sources++
	return p
}

// leave closes the pool after its last source.
func (c *Client) leave(p *pool) {
	c.mu.Lock()
	p.sources--
	last := p.sources == 0
	if last {
		delete(c.pools, p.endpoint)
	}
	c.mu.Unlock()
	if !last {
		return
	}
	p.stop()
	<-p.stopped
	var logouts sync.WaitGroup
	for i := range p.slots {
		if l := p.slots[i].login; l != nil {
			logouts.Go(l.close)
		}
	}
	logouts.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.claims, p.claim)
}

func enter(ctx context.Context, places chan<- struct{}) error {
	select {
	case places <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// with calls f with a slot that has a login. If an old login turns out to be closed, it calls f again with a new one.
func (p *pool) with(ctx context.Context, priority fill.Priority, f func(context.Context, *slot) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if priority == fill.Background {
		if err := enter(ctx, p.background); err != nil {
			return err
		}
		defer func() { <-p.background }()
	}
	if err := enter(ctx, p.places); err != nil {
		return err
	}
	s := p.take()
	defer p.put(s)
	for {
		fresh := s.login == nil
		if fresh {
			l, err := connect(ctx, p.endpoint, s.isid)
			if err != nil {
				return err
			}
			s.login = l
		}
		limited, cancel := context.WithTimeout(ctx, commandTimeout)
		err := f(limited, s)
		cancel()
		s.used = time.Now()
		if err == nil || !s.login.broken || fresh || ctx.Err() != nil || errors.Is(err, errSilent) {
			return err
		}
		s.login = nil
	}
}

// take returns a free slot, with a login if possible. The caller has a place.
func (p *pool) take() (best *slot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.slots {
		if s := &p.slots[i]; !s.busy && (best == nil || best.login == nil && s.login != nil) {
			best = s
		}
	}
	best.busy = true
	return best
}

// put frees a slot and its place.
func (p *pool) put(s *slot) {
	if s.login != nil && s.login.broken {
		s.login = nil
	}
	p.mu.Lock()
	s.busy = false
	p.mu.Unlock()
	<-p.places
}

// takeIdle takes a slot and a place, if the slot has an idle login. It does not wait.
func (p *pool) takeIdle(s *slot) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.busy || s.login == nil || time.Since(s.used) < pingEvery {
		return false
	}
	select {
	case p.places <- struct{}{}:
		s.busy = true
	default:
	}
	return s.busy
}

func (p *pool) keepAlive(ctx context.Context) {
	defer close(p.stopped)
	for wait.Sleep(ctx, pingEvery) == nil {
		for i := range p.slots {
			s := &p.slots[i]
			if !p.takeIdle(s) {
				continue
			}
			if time.Since(s.used) > idleMax || s.login.ping(ctx) != nil {
				s.login.close()
			}
			p.put(s)
		}
	}
}

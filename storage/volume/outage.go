package volume

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// attachCall holds the arguments of a call to Attacher.Attach.
type attachCall struct {
	path
	had, seen layout.Epoch
}

// path is the path of an initiator to a volume.
type path struct {
	volume    layout.VolumeID
	initiator string
}

// optionalTimeout bounds how long an operation waits for a response that it can do without.
const optionalTimeout = time.Second

// owedTimeout bounds a call that no operation waits for. It is long, because each retry makes a slow metaserver store
// another epoch.
const owedTimeout = time.Minute

// outage is the client's state while the attacher does not respond.
type outage struct {
	// lasts is set if the last optional call timed out, or by SetOutage.
	lasts atomic.Bool
	// open is done once the client is closed.
	open  context.Context
	close context.CancelFunc

	mu struct {
		sync.Mutex
		// owed holds the calls that are retried in the background until they get a response. No operation waits for
		// them; they tell the metaserver where a path is.
		owed map[path]attachCall
		// asking is set while a goroutine is making these calls.
		asking bool
	}
}

// errSilent means that there was no response, or that the client did not wait for one.
var errSilent = errors.New("volume: the metaserver does not answer")

// SetOutage tells the client that the metaserver has stopped responding to other calls, or responds again. During an outage,
// an operation that can do without the metaserver does not wait for it.
func (c *Client) SetOutage(lasts bool) { c.outage.lasts.Store(lasts) }

// ask calls the attacher. If the operation can do without the response, it waits at most optionalTimeout, and not at
// all during an outage.
func (c *Client) ask(ctx context.Context, q attachCall, without bool) (Attachment, error) {
	switch {
	case !without:
		return c.attacher.Attach(ctx, q.volume, q.initiator, q.had, q.seen)
	case c.outage.lasts.Load():
		return Attachment{}, errSilent
	}
	return c.tryAttach(ctx, q, optionalTimeout)
}

// tryAttach calls the attacher, and records whether it responds within timeout.
func (c *Client) tryAttach(ctx context.Context, q attachCall, timeout time.Duration) (Attachment, error) {
	short, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	a, err := c.attacher.Attach(short, q.volume, q.initiator, q.had, q.seen)
	if ctx.Err() != nil {
		return a, err
	}
	silent := err != nil && short.Err() != nil
	c.outage.lasts.Store(silent)
	if silent {
		err = errSilent
	}
	return a, err
}

// owe queues a call to be retried until it gets a response. It replaces an older call for the same path.
func (c *Client) owe(q attachCall) {
	s := &c.outage
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open.Err() != nil {
		return
	}
	if s.mu.owed == nil {
		s.mu.owed = map[path]attachCall{}
	}
	s.mu.owed[q.path] = q
	if !s.mu.asking {
		s.mu.asking = true
		c.background.Go(c.askOwed)
	}
}

// askOwed makes the queued calls one at a time, until none is left or the client is closed.
func (c *Client) askOwed() {
	for {
		q, ok := c.outage.next()
		if !ok {
			return
		}
		_, err := c.tryAttach(c.outage.open, q, owedTimeout)
		if !errors.Is(err, errSilent) && c.outage.open.Err() == nil {
			c.outage.dequeue(q)
		}
	}
}

// next returns a queued call. If there is none, the calling goroutine must exit.
func (s *outage) next() (attachCall, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open.Err() == nil {
		for _, q := range s.mu.owed {
			return q, true
		}
	}
	s.mu.asking = false
	return attachCall{}, false
}

// dequeue removes a call that got its response, unless a newer one for the same path has replaced it.
func (s *outage) dequeue(q attachCall) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.owed[q.path] == q {
		delete(s.mu.owed, q.path)
	}
}

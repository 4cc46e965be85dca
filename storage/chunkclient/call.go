// Package chunkclient sends requests to the leaders of copysets. It keeps one connection per chunkserver, which carries
// batched requests for all copysets, and caches the leader of each copyset.
//
//	Router.Do ── leader cache ──► link to chunkserver 3 ══ one stream, batches ══► api/chunk/v1
//	    ▲                                                                             │
//	    └────────── status: done, or "not leader, ask 5", or try again ◄──────────────┘
//
// The goroutine that starts a request encodes it into the pending batch, using package chunkwire. Responses are parsed
// in place in the stream's buffer. If no other request is in flight, the caller writes the batch itself. Otherwise the
// link first lets runnable goroutines add their requests, so batches grow with the load.
//
// A request is retried until it gets a final response or its context is done. Retries are safe, because the copyset
// recognizes a mutation by its sequence number.
package chunkclient

import (
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Call is one request in flight to one chunkserver.
type Call struct {
	// Request's Data and CRCs are borrowed until Start returns.
	Request chunkwire.Request
	// Dst receives the data of a read. The link may write to it until the call is done or forgotten.
	Dst      []byte
	Response chunkwire.Result
	// Err is set if there is no response: the link broke, and the request may or may not have taken effect.
	Err error

	// began is when the call was started on its link.
	began time.Time
	done  chan struct{}
	// timer bounds the wait for done; nil before the first wait, and stopped between waits.
	timer *time.Timer
	mu    struct {
		sync.Mutex
		// over is set once the call is finished or forgotten. Dst is not touched after that.
		over bool
	}
}

// NewCall returns an empty call.
func NewCall() *Call { return &Call{done: make(chan struct{}, 1)} }

// reset clears a call that is done or was never started. A forgotten call must be left to the garbage collector
// instead.
func (c *Call) reset() { *c = Call{done: c.done, timer: c.timer} }

// Done returns a channel that receives one value when Response or Err has been set.
func (c *Call) Done() <-chan struct{} { return c.done }

// within returns a channel that fires after d. The caller must stop c.timer afterwards.
func (c *Call) within(d time.Duration) <-chan time.Time {
	if c.timer == nil {
		c.timer = time.NewTimer(d)
	} else {
		c.timer.Reset(d)
	}
	return c.timer.C
}

// finish completes the call unless it is already over. fill runs while Dst still belongs to the call. The caller may
// reuse c as soon as Done fires, so that comes last.
func (c *Call) finish(fill func(c *Call)) {
	c.mu.Lock()
	over := c.mu.over
	if !over {
		fill(c)
		c.mu.over = true
	}
	c.mu.Unlock()
	if !over {
		c.done <- struct{}{}
	}
}

// Finish completes the call with a response, whose data it copies to Dst, or with err. It does nothing if the call is
// already over.
func (c *Call) Finish(data []byte, resp chunkwire.Result, err error) {
	c.finish(func(c *Call) {
		c.Response, c.Err = resp, err
		copy(c.Dst, data)
	})
}

// Forget abandons the call. If it returns true, the call's buffers are no longer touched and Done will not fire. If it
// returns false, the call had already finished.
func (c *Call) Forget() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.over {
		return false
	}
	c.mu.over = true
	return true
}

// fill copies a response into the call. Read data with the wrong length or checksum is an error.
func (c *Call) fill(p *chunkwire.Response) {
	c.Response = p.Result
	if c.Request.Op != chunkwire.Read || p.Status != chunkwire.OK {
		return
	}
	if len(p.Data) != len(c.Dst) {
		c.Err = fmt.Errorf("chunkclient: asked for %d bytes, got %d", len(c.Dst), len(p.Data))
		return
	}
	if bad := layout.VerifyBlocks(p.Data, p.CRCs); bad >= 0 {
		c.Err = fmt.Errorf("chunkclient: block %d of the response does not match its CRC32C", bad)
		return
	}
	copy(c.Dst, p.Data)
}

// Link is a connection to one chunkserver.
type Link interface {
	// Start sends the call's request without blocking. The call ends with Done or Forget.
	Start(c *Call)
	// Close fails all calls with ErrClosed.
	Close()
}

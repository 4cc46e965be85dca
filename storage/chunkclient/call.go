// Package chunkclient sends requests to the leaders of copysets. It keeps one link per chunkserver, which carries
// batched requests for all copysets, and caches the leader of each copyset.
//
//	Router.Do ── leader cache ──► queue, window ──► link to chunkserver 3 ══ two streams, batches ══► api/chunk/v1
//	    ▲                                                                                                │
//	    └────────── status: done, or "not leader, ask 5", or try again ◄─────────────────────────────────┘
//
// Each link has a congestion window that is sized by the measured delay. Requests that do not fit wait in a queue, where
// volumes take turns by weight and small requests pass large ones. Small and large requests have separate streams.
// While those are broken or impaired, the link uses streams through another chunkserver instead (route.go).
//
// The goroutine that starts a request encodes it into the pending batch, using package chunkwire. Responses are parsed
// in place in the stream's buffer. If no other request is in flight, the caller writes the batch itself. Otherwise the
// link first lets runnable goroutines add their requests, so batches grow with the load.
//
// A request is retried until it gets a final response or its context is done. Retries are safe, because the copyset
// recognizes a mutation by its sequence number. A request times out only if it makes no progress, never because it
// waited in the queue, and not while its leader confirms that it is only slow.
package chunkclient

import (
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// Call is one request in flight to one chunkserver.
type Call struct {
	// Request's Data and CRCs are borrowed until the call is done or forgotten.
	Request chunkwire.Request
	// Dst receives the data of a read. The link may write to it until the call is done or forgotten.
	Dst      []byte
	Response chunkwire.Result
	// Err is set if there is no response: the link broke, and the request may or may not have taken effect.
	Err error

	// began is when the call was started on its link.
	began time.Time
	done  chan struct{}
	// ticket is the zero value for a call that was not started by a router.
	ticket ticket
	mu     struct {
		sync.Mutex
		// over is set once the call is finished or forgotten. Dst is not touched after that.
		over bool
		// loan is set if the link sends Request.Data without copying it. It ends before the call does.
		loan *stream.Loan
	}
}

// lend records that the link uses the request's data until loan ends. loan may be nil.
func (c *Call) lend(loan *stream.Loan) {
	if loan == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.loan = loan
	if c.mu.over {
		loan.End()
	}
}

// NewCall returns an empty call.
func NewCall() *Call { return &Call{done: make(chan struct{}, 1)} }

// reset clears a call that is done or was never started. A forgotten call must be left to the garbage collector
// instead.
func (c *Call) reset() { *c = Call{done: c.done} }

// Done returns a channel that receives one value when Response or Err has been set.
func (c *Call) Done() <-chan struct{} { return c.done }

// finish is how a link ends a call. result is nil if there is no response.
func (c *Call) finish(result *chunkwire.Result, fill func(c *Call)) {
	if f := c.ticket.flow; f != nil {
		f.done(c, result)
	}
	c.complete(fill)
}

// fail finishes the call without a response.
func (c *Call) fail(err error) { c.finish(nil, func(c *Call) { c.Err = err }) }

// complete completes the call unless it is already over. fill runs while Dst still belongs to the call. The caller may
// reuse c as soon as Done fires, so that comes last.
func (c *Call) complete(fill func(c *Call)) {
	c.mu.Lock()
	over := c.mu.over
	if !over {
		c.mu.loan.End()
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
	result := &resp
	if err != nil {
		result = nil
	}
	c.finish(result, func(c *Call) {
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
	c.mu.loan.End()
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

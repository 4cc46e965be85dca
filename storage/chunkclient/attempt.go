package chunkclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// backoffMin and backoffMax bound the exponential, jittered backoff before a retry.
	backoffMin, backoffMax = 2 * time.Millisecond, 200 * time.Millisecond
	// hintsMax is the number of leader hints that are followed without backoff.
	hintsMax = 3
)

// WeightDefault is the weight of a request's volume if its Turn has none.
const WeightDefault = 100

// ErrNoTurn is returned by Send if the request's turn has not come within Turn.Within.
var ErrNoTurn = errors.New("chunkclient: the request is still waiting for its turn")

// Turn says how a request waits for the window of a chunkserver. The zero value of a field means its default.
type Turn struct {
	// Weight is the share of the request's volume, relative to other volumes. The default is WeightDefault.
	Weight int
	// Waited is how long the request has waited before. It goes ahead of its volume's requests that have waited less.
	Waited time.Duration
	// Within limits the wait. By default there is no limit.
	Within time.Duration
}

// Attempt holds the retry state of a request. After Begin, either call End, or alternate between Send and Wait.
type Attempt struct {
	router  *Router
	call    *Call
	cs      layout.ChunkserverID
	past    layout.ChunkserverID // the last chunkserver that failed; try another next
	avoided bool                 // it was of no use, and not just no leader
	hints   int
	backoff time.Duration
	waited  time.Duration
	err     error
	open    bool
	sent    bool // call has been started
	// endIfSealed makes chunkwire.Sealed a final response.
	endIfSealed bool
}

// Open reports whether an earlier try of the request may have taken effect, or still may, because it got no response or
// an inconclusive one.
func (a *Attempt) Open() bool { return a.open }

// EndIfSealed makes chunkwire.Sealed final for the tries that follow. Until then it is retried, because the move that has
// sealed the volume may still be given up.
func (a *Attempt) EndIfSealed() { a.endIfSealed = true }

// Sent reports whether the request is in flight. If not, it has to be sent by Send or End.
func (a *Attempt) Sent() bool { return a.sent }

// Waited returns how long the request has waited for its turns since Begin.
func (a *Attempt) Waited() time.Duration { return a.waited }

// Begin sends req for the first time, unless it has to wait for the chunkserver's window. It does not block. dst receives
// the data of a read. The request's data and dst are borrowed until the attempt ends.
func (r *Router) Begin(a *Attempt, req *chunkwire.Request, dst []byte) {
	*a = Attempt{router: r, backoff: backoffMin}
	a.prepare(req, dst)
	l, cs, err := r.route(req.Copyset, 0, false)
	a.cs = cs
	if err != nil {
		a.unroutable(err)
		return
	}
	now := r.now()
	if chargeOf(req).cost > 0 {
		r.sharing.request(req.Chunk.Volume, now)
	}
	a.sent = l.flow.enter(a.call, now)
	if a.sent {
		l.Start(a.call)
	}
}

// prepare makes a new call for the request. The link may still hold the previous one.
func (a *Attempt) prepare(req *chunkwire.Request, dst []byte) {
	c, _ := a.router.calls.Get().(*Call)
	if c == nil {
		c = NewCall()
	}
	c.Request = *req
	c.Dst = dst
	a.call = c
	a.sent = false
}

// unroutable fails the call as a link would.
func (a *Attempt) unroutable(err error) {
	a.sent = true
	a.call.fail(err)
}

// Send waits for the request's turn and sends it, unless it is in flight. If the chunkserver or the copyset makes no
// progress meanwhile, it tries another chunkserver.
//
// If stamp is not nil, it is called immediately before sending, to update the request. Other requests wait while it
// runs. Send returns the error of stamp or of ctx, ErrStopped if stop is closed, or ErrNoTurn. The request was not sent
// in those cases, and Send may be called again.
func (a *Attempt) Send(ctx context.Context, stop <-chan struct{}, turn Turn, stamp func(*chunkwire.Request) error) error {
	if stamp == nil {
		stamp = func(*chunkwire.Request) error { return nil }
	}
	var late <-chan time.Time
	if turn.Within > 0 {
		t := time.NewTimer(turn.Within)
		defer t.Stop()
		late = t.C
	}
	r, c := a.router, a.call
	for since := r.now() - turn.Waited; !a.sent; {
		l, cs, unroutable := r.route(c.Request.Copyset, a.past, a.avoided)
		a.cs = cs
		if unroutable != nil || chargeOf(&c.Request).cost == 0 {
			if err := stamp(&c.Request); err != nil {
				return err
			}
			if unroutable != nil {
				a.unroutable(unroutable)
			} else {
				a.sent = l.flow.enter(c, r.now())
				if a.sent {
					l.Start(c)
				}
			}
			continue
		}
		w := l.flow.join(&c.Request, cmp.Or(max(turn.Weight, 0), WeightDefault), since, r.now())
		granted, err := a.awaitTurn(ctx, stop, late, &l.flow, w)
		if err != nil {
			return err
		}
		if !granted {
			a.avoid(fmt.Errorf("chunkserver %d did not answer within %v", a.cs, r.opts.Attempt))
			continue
		}
		if err := stamp(&c.Request); err != nil {
			l.flow.decline(w)
			return err
		}
		l.flow.send(c, w, r.now())
		a.sent = true
		l.Start(c)
	}
	return nil
}

// awaitTurn waits until the flow has granted or refused a turn. After an error, w has left the flow.
func (a *Attempt) awaitTurn(ctx context.Context, stop <-chan struct{}, late <-chan time.Time, f *flow, w *waiter) (granted bool, err error) {
	select {
	case granted = <-w.granted:
		return granted, nil
	default:
	}
	began := time.Now()
	defer func() {
		d := time.Since(began)
		a.waited += d
		a.router.counters.waited.Add(int64(d))
	}()
	select {
	case granted = <-w.granted:
		return granted, nil
	case <-ctx.Done():
		err = a.canceled(ctx)
	case <-stop:
		err = ErrStopped
	case <-late:
		err = ErrNoTurn
	}
	f.leave(w)
	return false, err
}

// Wait waits for the response to a request in flight. If that is not final, Wait returns after a backoff, and the request
// has to be sent again. The errors are those of End, and end the attempt.
func (a *Attempt) Wait(ctx context.Context, stop <-chan struct{}) (resp chunkwire.Result, final bool, err error) {
	c := a.call
	n := &a.router.counters
	if err := a.await(ctx, stop); err != nil {
		return resp, false, err
	}
	switch {
	case c.Err == nil:
		if resp, final = a.judge(c); final {
			return resp, true, nil
		}
	case errors.Is(c.Err, ErrClosed) && a.router.isClosed():
		return resp, false, ErrClosed
	case errors.Is(c.Err, errExpired):
		n.timeout.Add(1)
		a.open = true
		a.avoid(fmt.Errorf("chunkserver %d did not answer within %v", a.cs, a.router.opts.Attempt))
	case errors.Is(c.Err, errRerouted): // the chunkserver is probably still the leader
		n.link.Add(1)
		a.open = true
		a.err = c.Err
	default:
		n.link.Add(1)
		a.open = true
		a.avoid(c.Err)
	}
	a.prepare(&c.Request, c.Dst)
	return resp, false, a.pause(ctx, stop)
}

// End waits for a final response, retrying as often as needed. It returns an error if ctx is done, stop is closed
// (ErrStopped) or the router is closed. A mutation may or may not have taken effect in those cases.
//
// If again is not nil, it is called to update the request before each retry, and before a first try that had to wait.
// An error from it stops the retries.
func (a *Attempt) End(ctx context.Context, stop <-chan struct{}, again func(*chunkwire.Request) error) (chunkwire.Result, error) {
	for {
		if !a.sent {
			if err := a.Send(ctx, stop, Turn{}, again); err != nil {
				return chunkwire.Result{}, err
			}
		}
		if resp, final, err := a.Wait(ctx, stop); final || err != nil {
			return resp, err
		}
	}
}

// Do calls Begin and End.
func (r *Router) Do(ctx context.Context, req *chunkwire.Request, dst []byte) (chunkwire.Result, error) {
	var a Attempt
	r.Begin(&a, req, dst)
	return a.End(ctx, nil, nil)
}

// outlastsDeadline reports whether the call in flight continues although ctx is done; see Options.Patient.
func (a *Attempt) outlastsDeadline(ctx context.Context) bool {
	f := a.call.ticket.flow
	return a.router.opts.Patient && errors.Is(ctx.Err(), context.DeadlineExceeded) && f != nil && f.confirmed(a.call)
}

// await waits until the call is over, or forgets it and returns an error.
func (a *Attempt) await(ctx context.Context, stop <-chan struct{}) (err error) {
	c := a.call
	select {
	case <-c.done:
		return nil
	default:
	}
	select {
	case <-c.done:
		return nil
	case <-ctx.Done():
		if a.outlastsDeadline(ctx) {
			<-c.done
			return nil
		}
		err = a.canceled(ctx)
	case <-stop:
		err = ErrStopped
	}
	if !c.Forget() {
		<-c.done
		return nil
	}
	return err
}

func (a *Attempt) canceled(ctx context.Context) error {
	return fmt.Errorf("chunkclient: copyset %d: %w (last: %w)", a.call.Request.Copyset, context.Cause(ctx), a.last())
}

// avoid records why the current chunkserver is of no use, so that the next try goes to another one.
func (a *Attempt) avoid(err error) {
	a.err = err
	a.past, a.avoided = a.cs, true
	a.router.setLeader(a.call.Request.Copyset, a.cs, 0)
}

// judge decides whether a response is final.
func (a *Attempt) judge(c *Call) (chunkwire.Result, bool) {
	id := c.Request.Copyset
	n := &a.router.counters
	switch c.Response.Status {
	case chunkwire.NotLeader:
		n.leader.Add(1)
		a.err = fmt.Errorf("chunkserver %d does not lead copyset %d", a.cs, id)
		a.router.setLeader(id, a.cs, c.Response.Leader)
		if c.Response.Leader != 0 && c.Response.Leader != a.cs && a.hints < hintsMax {
			a.hints++
			a.backoff = 0
		}
		a.past, a.avoided = a.cs, false
		return chunkwire.Result{}, false
	case chunkwire.NoSuchCopyset:
		n.leader.Add(1)
		a.avoid(fmt.Errorf("chunkserver %d has no peer of copyset %d", a.cs, id))
		return chunkwire.Result{}, false
	case chunkwire.Busy, chunkwire.NotReady, chunkwire.Sealed:
		if c.Response.Status == chunkwire.Sealed && a.endIfSealed {
			break
		}
		n.busy.Add(1)
		a.open = a.open || c.Response.Status == chunkwire.NotReady
		a.err = fmt.Errorf("chunkserver %d: copyset %d: %s", a.cs, id, c.Response.Message)
		return chunkwire.Result{}, false
	case chunkwire.IO:
		n.disk.Add(1)
		a.open = true
		a.avoid(fmt.Errorf("chunkserver %d: copyset %d: disk: %s", a.cs, id, c.Response.Message))
		return chunkwire.Result{}, false
	}
	a.router.setLeader(id, a.cs, a.cs)
	resp := c.Response
	if !c.ticket.expired {
		c.reset()
		a.router.calls.Put(c)
	}
	a.call = nil
	return resp, true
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

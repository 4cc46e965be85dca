package volume

import (
	"context"
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// An operation may wait for the client's budget, and each of its pieces for the window of a chunkserver. A piece is
// stamped again when its turn has come, so waiting never lets it be sent later than rule 2 allows, or after an abort.
// A mutation leaves the queue when it needs a new liveness check, and returns to its old place after that. So the queue
// never waits for an initiator.

// charge waits until the operation has its share of the bytes in flight, if the piece needs one. It returns
// chunkclient.ErrNoTurn if a mutation needs a new liveness check first.
func (o *operation) charge(ctx context.Context, p *piece) error {
	c := o.handle.client
	if o.bytes == 0 || o.charged || p.request.Op == chunkwire.Raise {
		return nil
	}
	if !c.budget.tryTake(o.bytes) {
		began := time.Now()
		err := c.budget.take(ctx, o.volume, o.bytes, o.turn(p), c.hangs.now)
		o.held(time.Since(began))
		if err != nil {
			return err
		}
	}
	o.charged = true
	return nil
}

// chargeFor returns what an operation with the given data takes of the budget. Small operations are not counted, and
// never wait for it.
func (c *Client) chargeFor(data []byte) int64 {
	if len(data) < chunkwire.LargeMin {
		return 0
	}
	return min(int64(len(data)), c.budget.most)
}

// free releases the operation's share of the bytes in flight. An operation that is waiting for a leader, a window, its
// initiator or a sequence number holds no share. Otherwise one slow chunkserver, or one copyset without a quorum, would
// stall all volumes.
func (c *Client) free(o *operation) {
	if o.charged {
		c.budget.free(o.bytes, c.hangs.now)
		o.charged = false
	}
}

// held records time for which the operation was throttled.
func (o *operation) held(d time.Duration) {
	o.waited += d
	if held := o.handle.client.Held; held != nil {
		held(o.volume, d)
	}
}

// turn returns how a piece waits. It takes the place of its operation in the queue.
func (o *operation) turn(p *piece) chunkclient.Turn {
	h := o.handle
	turn := chunkclient.Turn{Weight: h.client.Weight(o.volume), Waited: o.waited}
	if p.request.Seq != 0 && h.newProof != nil {
		turn.Within = max(lateAfter-time.Duration(h.client.hangs.now()-o.wanted.at), 0) + 1
	}
	return turn
}

// send sends a piece that has no request in flight, in its turn. It returns errNotProven if the operation has to go
// through prove first. After an error the piece still has no request in flight.
func (o *operation) send(ctx context.Context, p *piece) error {
	h := o.handle
	err := o.ready(ctx, p)
	if err == nil {
		h.client.doer.Begin(&p.attempt, &p.request, p.buf)
	}
	if err == nil && !p.attempt.Sent() {
		h.client.free(o)
		err = o.sendInTurn(ctx, p, func(r *chunkwire.Request) error {
			err := o.ready(ctx, p)
			*r = p.request
			return err
		})
	}
	p.sent = err == nil
	switch {
	case errors.Is(err, chunkclient.ErrNoTurn):
		return errNotProven
	case errors.Is(err, chunkclient.ErrStopped):
		return h.cause(err)
	}
	return err
}

// ready makes a piece ready to be sent immediately.
func (o *operation) ready(ctx context.Context, p *piece) error {
	if err := o.charge(ctx, p); err != nil {
		return err
	}
	return o.stamp(ctx, p, &p.request)
}

// await waits for the final response to a piece in flight, and retries it until then.
func (o *operation) await(ctx context.Context, p *piece) (chunkwire.Result, error) {
	for {
		if resp, final, err := p.attempt.Wait(ctx, o.handle.lost); final || err != nil {
			return resp, err
		}
		o.handle.client.free(o)
		o.delegate(ctx)
		if err := o.retry(ctx, p); err != nil {
			return chunkwire.Result{}, err
		}
	}
}

// retry sends a piece again in the same attempt.
func (o *operation) retry(ctx context.Context, p *piece) error {
	for {
		for p.request.Seq != 0 && o.handle.late(o.wanted) {
			if err := o.checkLiveness(ctx); err != nil {
				return err
			}
		}
		err := o.sendInTurn(ctx, p, func(r *chunkwire.Request) error { return o.prepareRetry(ctx, p, r) })
		if !errors.Is(err, chunkclient.ErrNoTurn) {
			return err
		}
	}
}

// sendInTurn waits for the piece's turn, and then stamps and sends it. It returns chunkclient.ErrNoTurn if a mutation
// needs a new liveness check first.
func (o *operation) sendInTurn(ctx context.Context, p *piece, stamp func(*chunkwire.Request) error) error {
	before := p.attempt.Waited()
	err := p.attempt.Send(ctx, o.handle.lost, o.turn(p), stamp)
	if d := p.attempt.Waited() - before; d > 0 {
		o.held(d)
	}
	return err
}

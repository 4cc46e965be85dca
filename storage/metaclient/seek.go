package metaclient

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	// seekAfter is how long a call waits for its response before probing the other metaservers for an active one.
	seekAfter = time.Second
	// seekEvery is the interval and the timeout of these probes.
	seekEvery = 500 * time.Millisecond
)

// active reports whether only the active metaserver can have returned err.
func active(err error) bool { return err == nil || status.Code(err) == codes.NotFound }

// answered records that the metaserver at addr has responded as the active one.
func (c *Client) answered(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.active = addr
	c.mu.answer = time.Now()
	if c.mu.silent == addr {
		c.mu.silent = ""
	}
	c.useLocked(addr)
}

// unanswered records that a call to addr, sent at the given time, got no response.
func (c *Client) unanswered(addr string, sent time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.silent != addr && !(c.mu.active == addr && c.mu.answer.After(sent)) {
		c.mu.silent, c.mu.since = addr, sent
	}
}

// patience returns how long a call to addr waits before probing other metaservers. Time that earlier calls spent
// waiting counts.
func (c *Client) patience(addr string) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.silent != addr {
		return seekAfter
	}
	return max(seekAfter-time.Since(c.mu.since), 0)
}

// elsewhere reports whether the last response came from a metaserver other than addr, after the given time.
func (c *Client) elsewhere(addr string, after time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.active != addr && c.mu.answer.After(after)
}

// leave calls stop and returns once a metaserver other than addr responds. It also returns when ctx is done. It calls
// look before each check.
func (c *Client) leave(ctx context.Context, addr string, since time.Time, look func(), stop context.CancelFunc) {
	tick := time.NewTicker(seekEvery)
	defer tick.Stop()
	for {
		look()
		if c.elsewhere(addr, since) {
			stop()
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// errSilent ends an attempt at a metaserver that does not respond as the active one.
var errSilent = status.FromContextError(context.DeadlineExceeded).Err()

// awaitSilence returns when the metaserver at addr has not responded as the active one for a whole attempt timeout, half
// of which has passed. It also returns when ctx is done. A call to a metaserver that is merely slow is thus not sent
// again, which would cost the call its place in the queue for etcd.
func (c *Client) awaitSilence(ctx context.Context, addr string) {
	for ctx.Err() == nil {
		since := time.Now().Add(-c.attempt / 2)
		half, cancel := context.WithTimeout(ctx, c.attempt/2)
		if !c.activeSince(addr, since) {
			c.probe(half, addr)
		}
		<-half.Done()
		cancel()
		if !c.activeSince(addr, since) {
			return
		}
	}
}

// activeSince reports whether the last response came from the metaserver at addr, after the given time.
func (c *Client) activeSince(addr string, after time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.active == addr && c.mu.answer.After(after)
}

// seek probes all metaservers except addr for an active one, unless another call is already doing so.
func (c *Client) seek(ctx context.Context, addr string) {
	select {
	case c.seeking <- struct{}{}:
		defer func() { <-c.seeking }()
	default:
		return
	}
	ctx, cancel := context.WithTimeout(ctx, seekEvery)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, other := range c.Addresses() {
		if other == addr {
			continue
		}
		wg.Go(func() {
			found := c.probe(ctx, other)
			if found {
				cancel()
			}
		})
	}
}

// askState asks the metaserver at addr about volume 0: a standby returns NotActive, and the active one NotFound.
func (c *Client) askState(ctx context.Context, addr string) error {
	conn, err := c.connTo(addr)
	if err != nil {
		return err
	}
	_, err = metav1.NewNodeClient(conn).ShowReservations(sideCall(ctx), &metav1.ShowReservationsRequest{})
	return err
}

// sideCall returns the context for a question on behalf of a waiting call. It has that call's token, but a request id of its own.
func sideCall(ctx context.Context) context.Context {
	md, _ := metadata.FromOutgoingContext(ctx)
	md.Delete(ProtocolKey)
	md.Delete(RequestKey)
	return outgoing(metadata.NewOutgoingContext(ctx, md), newRequestID())
}

// probe records and reports whether the metaserver at addr is active.
func (c *Client) probe(ctx context.Context, addr string) bool {
	err := c.askState(ctx, addr)
	if active(err) {
		c.answered(addr)
	}
	c.redirected(activeOf(err))
	return active(err)
}

// Package fetch asks workers for the blocks of volumes that are being filled. The exports name each fill and its workers.
//
//	volume.Handle ──UNFILLED──► Client.Fetch ──► the first worker ──► source ──SUPPLY──► copysets
//	                                  └──after a failure, or a second──► the next worker
//
// A Client is connected only to the workers of current fills.
package fetch

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

const (
	// nextAfter is how long a fetch waits for a worker before it also asks the next one.
	nextAfter = time.Second
	// callMax limits one call.
	callMax = 30 * time.Second
	// connectMax limits one attempt to connect, and reconnectMax the delay before the next.
	connectMax, reconnectMax = 5 * time.Second, time.Second
)

// Client is a volume.Fetcher. It is safe for concurrent use.
type Client struct {
	identity *trust.Identity
	log      *zap.Logger
	mu       struct {
		sync.Mutex
		fills   map[layout.VolumeID]*fill
		workers map[string]*worker
	}
}

// fill is a fill as the exports have it. It is immutable.
type fill struct {
	number    uint64
	addresses []string
	workers   []*worker
	// replaced is closed when the exports have changed the fill.
	replaced chan struct{}
}

// worker is the connection to a worker.
type worker struct {
	address string
	conn    *grpc.ClientConn
	// uses counts its fills. Client.mu guards it.
	uses int
}

// New returns a Client without fills. identity is nil in an open cluster.
func New(identity *trust.Identity, log *zap.Logger) *Client {
	c := &Client{identity: identity, log: log}
	c.mu.fills = map[layout.VolumeID]*fill{}
	c.mu.workers = map[string]*worker{}
	return c
}

// Set replaces the fill of a volume, or removes it if m is nil. It starts connecting to the workers, so that the first fetch
// does not wait for that.
func (c *Client) Set(id layout.VolumeID, m *metav1.Fill) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.mu.fills[id]
	if old != nil && old.number == m.GetNumber() && slices.Equal(old.addresses, m.GetWorkers()) {
		return
	}
	delete(c.mu.fills, id)
	if m != nil {
		f := &fill{number: m.GetNumber(), addresses: m.GetWorkers(), replaced: make(chan struct{})}
		for _, address := range f.addresses {
			w, err := c.useLocked(address)
			if err != nil {
				c.log.Error("cannot use a worker to fetch blocks", zap.String("worker", address), zap.Error(err))
				continue
			}
			f.workers = append(f.workers, w)
		}
		c.mu.fills[id] = f
	}
	if old != nil {
		c.endLocked(old)
	}
}

// useLocked returns the worker at an address, with one more use.
func (c *Client) useLocked(address string) (*worker, error) {
	w := c.mu.workers[address]
	if w == nil {
		retry := backoff.DefaultConfig
		retry.BaseDelay = reconnectMax / 10
		retry.MaxDelay = reconnectMax
		conn, err := grpc.NewClient("passthrough:///"+address, append(c.identity.DialOptions(trust.Worker),
			grpc.WithIdleTimeout(0), grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: connectMax}))...)
		if err != nil {
			return nil, err
		}
		conn.Connect()
		w = &worker{address: address, conn: conn}
		c.mu.workers[address] = w
	}
	w.uses++
	return w, nil
}

// endLocked ends the fetches of a fill that has left the table, and closes the connections that only it has used.
func (c *Client) endLocked(f *fill) {
	close(f.replaced)
	for _, w := range f.workers {
		w.uses--
		if w.uses == 0 {
			delete(c.mu.workers, w.address)
			go w.conn.Close() //nolint:errcheck // nothing is lost; it may wait for a worker that hangs
		}
	}
}

// Close removes all fills. Set must not be called afterwards.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.mu.fills {
		c.endLocked(f)
	}
	clear(c.mu.fills)
}

// Fetch implements volume.Fetcher. It fails when all workers have, or when the exports change the fill.
func (c *Client) Fetch(ctx context.Context, q volume.Fetch) volume.Fetched {
	c.mu.Lock()
	f := c.mu.fills[q.Volume]
	c.mu.Unlock()
	if f == nil || f.number != q.Number {
		return volume.FetchUnknown
	}
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()

	type reply struct {
		from   *worker
		result volume.Fetched
	}
	replies := make(chan reply, len(f.workers))
	// idle are the workers without a call, in the order in which to ask them. The first untried of them have had none yet.
	idle, untried := slices.Clone(f.workers), len(f.workers)
	next := time.NewTimer(nextAfter)
	defer next.Stop()
	for ask := true; untried > 0 || len(idle) < len(f.workers); {
		if ask && len(idle) > 0 {
			w := idle[0]
			idle, untried = idle[1:], max(untried-1, 0)
			go func() { replies <- reply{w, c.call(ctx, w, q)} }()
		}
		next.Reset(nextAfter)
		select {
		case r := <-replies:
			if r.result != volume.FetchFailed {
				return r.result
			}
			idle, ask = append(idle, r.from), untried > 0
		case <-next.C:
			ask = true
		case <-f.replaced:
			return volume.FetchFailed
		case <-ctx.Done():
			return volume.FetchFailed
		}
	}
	return volume.FetchFailed
}

// call asks one worker.
func (c *Client) call(ctx context.Context, w *worker, q volume.Fetch) volume.Fetched {
	a, err := workerv1.NewFillClient(w.conn).Fetch(ctx, &workerv1.FetchRequest{
		Volume: uint64(q.Volume), Number: q.Number, Offset: uint64(q.Offset), Length: uint64(q.Length),
	})
	switch {
	case err != nil:
		c.log.Debug("fetch", zap.String("worker", w.address), zap.Uint64("volume", uint64(q.Volume)), zap.Error(err))
		return volume.FetchFailed
	case a.GetUnreadable():
		return volume.FetchUnreadable
	}
	return volume.FetchDone
}

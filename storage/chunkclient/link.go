package chunkclient

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ErrClosed is returned for calls on a closed link.
var ErrClosed = errors.New("chunkclient: the link is closed")

// ErrStopped is returned for an attempt whose stop channel was closed.
var ErrStopped = errors.New("chunkclient: the attempt was stopped")

// errRerouted is the error of a call whose stream was given up for a better route.
var errRerouted = errors.New("chunkclient: the link is impaired")

const (
	// payloadMax limits a batch of responses, in bytes. It fits the largest response and many small ones.
	payloadMax = 40 << 20
	// batchBytes limits a batch of several requests. Further requests start a new batch.
	batchBytes = 64<<10 - 512
	// batchRequests is how many requests go into one batch.
	batchRequests = 256
	// queuedMax limits the requests waiting for the stream. Further calls fail immediately.
	queuedMax = 16 << 10
	// redialMin and redialMax bound the backoff before reconnecting a broken stream.
	redialMin, redialMax = 10 * time.Millisecond, 500 * time.Millisecond
	// firstDialWait is how long a new link may lack a stream before it counts as down.
	firstDialWait = time.Second
)

// streamLink is a Link over a stream. The goroutine that starts a request encodes it, and writes it if no other is in
// flight. Otherwise the stream's goroutine writes all requests started by then. The goroutine of run receives. When the
// stream breaks, all calls in flight fail with its error, and a direct link reconnects.
type streamLink struct {
	id      *trust.Identity
	address string
	hello   stream.Hello
	created time.Time // zero for a relayed link, which starts with a stream
	cancel  context.CancelFunc
	stopped chan struct{}
	// ended is Options.StreamEnded.
	ended func()
	// conn is the stream, nil while there is none.
	conn    atomic.Pointer[stream.Conn]
	contact stream.Contact

	mu struct {
		sync.Mutex
		nextID uint64
		// queue holds the batches waiting for the stream. Requests are added to the last one while they fit.
		queue   []batch
		queued  int // requests in queue
		flight  map[uint64]*Call
		timings timings
		// overlapped is set if the last request found others in flight. The next one is then likely to be the first of
		// several, so it does not get a frame of its own even if the link is idle.
		overlapped bool
		// down is the error with which calls fail immediately. It is nil while the stream is up, and during the first
		// connection attempt.
		down   error
		closed bool
	}

	// Owned by the goroutine that calls Next.
	taken []batch
	next  int // index into taken
}

// batch is a message under construction.
type batch struct {
	frame    *stream.Frame
	requests int
}

// newLink starts a direct link.
func newLink(id *trust.Identity, address string, h stream.Hello, ended func()) *streamLink {
	ctx, cancel := context.WithCancel(context.Background())
	l := &streamLink{id: id, address: address, hello: h, created: time.Now(), cancel: cancel, stopped: make(chan struct{}), ended: ended}
	l.mu.flight = map[uint64]*Call{}
	go l.run(ctx)
	return l
}

// newRelayedLink starts a link that uses only the given stream.
func newRelayedLink(conn *stream.Conn, ended func()) *streamLink {
	ctx, cancel := context.WithCancel(context.Background())
	l := &streamLink{cancel: cancel, stopped: make(chan struct{}), ended: ended}
	l.mu.flight = map[uint64]*Call{}
	l.attach(conn)
	go func() { // Close waits for it
		defer close(l.stopped)
		l.contact.Lost(l.serve(ctx, conn))
		l.fail(ErrClosed)
	}()
	return l
}

func (l *streamLink) Start(c *Call) {
	size := c.Request.Size()
	c.began = time.Now()
	l.mu.Lock()
	err := l.mu.down
	switch {
	case l.mu.closed:
		err = ErrClosed
	case err == nil && l.mu.queued >= queuedMax:
		err = errors.New("chunkclient: too many requests are queued for the chunkserver")
	}
	if err != nil {
		l.mu.Unlock()
		c.fail(err)
		return
	}
	l.mu.nextID++
	c.Request.ID = l.mu.nextID
	l.mu.flight[c.Request.ID] = c
	b := l.roomLocked(size+chunkwire.RequestOverhead, c.Request.Lent(), c.began)
	loan := c.Request.LendTo(b.frame, size)
	b.requests++
	l.mu.queued++
	first := l.mu.queued == 1
	alone := len(l.mu.flight) == 1 && !l.mu.overlapped
	l.mu.overlapped = len(l.mu.flight) > 1
	l.mu.Unlock()
	c.lend(loan)
	switch conn := l.conn.Load(); {
	case conn == nil: // the queued batches are sent once the stream is up
	case alone:
		conn.Flush()
	case first:
		conn.Wake()
	}
}

// roomLocked returns a batch with space for n more bytes, of which lent are not copied. A new batch takes the collected
// timings.
func (l *streamLink) roomLocked(n, lent int, now time.Time) *batch {
	if last := len(l.mu.queue) - 1; last >= 0 {
		b := &l.mu.queue[last]
		if b.requests < batchRequests && n <= b.frame.Room() && b.frame.Len()+n <= batchBytes {
			return b
		}
	}
	f := stream.NewFrame(max(n-lent+chunkwire.TimingsOverhead, batchBytes))
	chunkwire.Begin(f)
	l.mu.timings.moveTo(f, now)
	l.mu.queue = append(l.mu.queue, batch{frame: f})
	return &l.mu.queue[len(l.mu.queue)-1]
}

// Next returns the next batch; see stream.Source.
func (l *streamLink) Next() *stream.Frame {
	if l.next > 0 {
		l.taken[l.next-1].frame.Free()
	}
	if l.next == len(l.taken) {
		l.take()
	}
	if l.next == len(l.taken) {
		return nil
	}
	l.next++
	return l.taken[l.next-1].frame
}

// take moves the queued batches to l.taken.
func (l *streamLink) take() {
	clear(l.taken)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.taken, l.mu.queue = l.mu.queue, l.taken[:0]
	l.next = 0
	l.mu.queued = 0
}

func (l *streamLink) Close() {
	l.cancel()
	<-l.stopped
}

// run keeps a stream connected until ctx is done.
func (l *streamLink) run(ctx context.Context) {
	defer close(l.stopped)
	pause := redialMin
	for ctx.Err() == nil {
		began := time.Now()
		err := l.session(ctx)
		l.contact.Lost(err)
		l.fail(fmt.Errorf("chunkclient: %w", err))
		if time.Since(began) > redialMax {
			pause = redialMin
		}
		_ = wait.Sleep(ctx, pause) // the loop checks ctx
		pause = min(2*pause, redialMax)
	}
	l.mu.Lock()
	l.mu.closed = true
	l.mu.Unlock()
	l.fail(ErrClosed)
}

// session runs one stream until it breaks.
func (l *streamLink) session(ctx context.Context) error {
	conn, err := stream.Dial(ctx, l.id, l.address, l.hello, payloadMax)
	if err != nil {
		return err
	}
	l.attach(conn)
	return l.serve(ctx, conn)
}

// attach makes conn the link's stream. The caller must then call serve.
func (l *streamLink) attach(conn *stream.Conn) {
	l.mu.Lock()
	l.mu.down = nil
	l.mu.Unlock()
	l.conn.Store(conn)
	l.contact.Made(conn)
}

// serve runs the attached stream until it breaks.
func (l *streamLink) serve(ctx context.Context, conn *stream.Conn) error {
	in := chunkwire.Responses{Take: l.answered}
	err := conn.Run(ctx, l, in.Parse, nil)
	l.ended()
	l.conn.Store(nil)
	l.taken = nil
	l.next = 0
	return err
}

// answered completes the call that p responds to.
func (l *streamLink) answered(p *chunkwire.Response) {
	l.mu.Lock()
	c := l.mu.flight[p.ID]
	delete(l.mu.flight, p.ID)
	if c != nil && p.Status == chunkwire.OK {
		l.mu.timings.add(c)
	}
	l.mu.Unlock()
	if c != nil {
		c.finish(&p.Result, func(c *Call) { c.fill(p) })
	}
}

// fail fails all calls with err, including new ones until the next stream is up.
func (l *streamLink) fail(err error) {
	l.mu.Lock()
	l.mu.down = err
	l.mu.Unlock()
	l.failStarted(err)
}

// failStarted fails the calls that have been started, and drops the requests that are still queued.
func (l *streamLink) failStarted(err error) {
	l.mu.Lock()
	flight := l.mu.flight
	l.mu.flight = map[uint64]*Call{}
	l.mu.queue = nil
	l.mu.queued = 0
	l.mu.Unlock()
	for _, c := range flight {
		c.fail(err)
	}
}

// busy reports whether any call waits for its response.
func (l *streamLink) busy() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.flight) > 0
}

// abort fails the link's calls, if it has any. It then resets the stream, so that their requests stop loading the network.
func (l *streamLink) abort() {
	if !l.busy() {
		return
	}
	conn := l.conn.Load()
	l.failStarted(errRerouted)
	if conn != nil {
		conn.Abort()
	}
}

// silent reports whether the link has a stream on which nothing arrives.
func (l *streamLink) silent() bool {
	conn := l.conn.Load()
	return conn != nil && conn.Silent()
}

func (l *streamLink) quality() linkquality.Level {
	if time.Since(l.created) < firstDialWait {
		return linkquality.Good
	}
	return l.contact.Quality()
}

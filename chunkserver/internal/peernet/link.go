package peernet

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// link is one stream to a chunkserver, with the messages that wait for it.
type link struct {
	net     *Net
	to      layout.ChunkserverID
	address string
	purpose stream.Purpose
	cancel  context.CancelFunc
	// conn is the stream, nil while there is none.
	conn atomic.Pointer[stream.Conn]
	// contact is shared by all links to the chunkserver. Only the main one tells it when a stream opens or ends.
	contact *stream.Contact
	main    bool
	// opened is set once a stream has been opened.
	opened atomic.Bool
	// ended is set when runOnce has returned.
	ended atomic.Bool
	mu    struct {
		sync.Mutex
		queue []multiraft.Message
		bytes int
	}

	// Owned by the caller of Next.
	taken []multiraft.Message
	next  int // the first unsent message in taken
	out   outgoing
}

// begin starts the link with run or runOnce, and returns it.
func (l *link) begin(run func(*link, context.Context)) *link {
	ctx, cancel := context.WithCancel(l.net.ctx)
	l.cancel = cancel
	l.net.wg.Go(func() { run(l, ctx) })
	return l
}

// queued says what calls of add have left for start to do.
type queued uint8

const (
	queuedFirst  queued = 1 << iota // the queue was empty, so no other goroutine has it written
	queuedLost                      // the queue was full
	queuedUrgent                    // the first message in the queue is urgent
)

// add queues a message. The caller must pass the result to start.
func (l *link) add(m *multiraft.Message) queued {
	size := 64
	for _, e := range m.Raft.GetEntries() {
		size += len(e.GetData())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.queue) >= queueMessages || l.mu.bytes+size > queueBytes {
		return queuedLost
	}
	l.mu.bytes += size
	l.mu.queue = append(l.mu.queue, *m)
	switch first := len(l.mu.queue) == 1; {
	case first && m.Urgent:
		return queuedUrgent
	case first:
		return queuedFirst
	}
	return 0
}

// start has the stream's goroutine write the added messages, along with those that other goroutines are about to add. A
// leader thus starts its own log write first. An urgent message is written by the caller, which saves waking that
// goroutine. l may be nil if q is 0.
func (l *link) start(q queued) {
	if q == 0 {
		return
	}
	switch conn := l.conn.Load(); {
	case conn == nil:
	case q&queuedUrgent != 0:
		conn.Flush()
	case q&queuedFirst != 0:
		conn.Wake()
	}
	if q&queuedLost != 0 {
		l.unreachable()
	}
}

func (l *link) unreachable() {
	if h := l.net.host.Load(); h != nil {
		(*h).Unreachable(l.to)
	}
}

// Next returns the next batch; see stream.Source.
func (l *link) Next() *stream.Frame {
	if l.next == len(l.taken) {
		l.take()
	}
	l.out.reset()
	for ; l.next < len(l.taken) && l.out.add(&l.taken[l.next]); l.next++ {
	}
	if l.out.count == 0 {
		return nil
	}
	return l.out.frame
}

// take takes all queued messages, and reuses the previous batch's array as the new queue.
func (l *link) take() {
	clear(l.taken)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.taken, l.mu.queue = l.mu.queue, l.taken[:0]
	l.next = 0
	l.mu.bytes = 0
}

// drop forgets the waiting messages.
func (l *link) drop() {
	l.take()
	l.next = len(l.taken)
}

// run maintains a stream until ctx is done. While there is none, queued messages are dropped.
func (l *link) run(ctx context.Context) {
	pause := redialMin
	told := false
	for ctx.Err() == nil {
		began := time.Now()
		opened, err := l.session(ctx)
		if l.main {
			l.contact.Lost(err)
		}
		if time.Since(began) > redialMax {
			pause = redialMin
			told = told && !opened // an attempt to reach a dead machine takes long too
		}
		if ctx.Err() == nil && !told {
			l.net.log.Info("stream to chunkserver ended", zap.Uint64("to", uint64(l.to)), zap.Error(err))
			told = true
		}
		l.drop()
		l.unreachable()
		_ = wait.Sleep(ctx, pause)
		pause = min(2*pause, redialMax)
	}
}

// runOnce runs one stream. Messages are queued only while it is up, so none are lost if it cannot be opened. It returns
// after a pause, which limits the rate of attempts.
func (l *link) runOnce(ctx context.Context) {
	defer l.ended.Store(true)
	defer l.cancel()
	_, err := l.session(ctx)
	if l.opened.Load() && ctx.Err() == nil {
		l.net.log.Debug("additional stream to chunkserver ended", zap.Uint64("to", uint64(l.to)), zap.Error(err))
		l.drop()
		l.unreachable()
	}
	_ = wait.Sleep(ctx, redialMax)
}

// session runs one stream until it breaks. Only keepalives come back on it.
func (l *link) session(ctx context.Context) (opened bool, err error) {
	cfg := &l.net.cfg
	h := stream.Hello{Purpose: l.purpose, Cluster: cfg.Cluster, From: cfg.Self, To: l.to}
	conn, err := stream.Dial(ctx, cfg.Identity, l.address, h, 0)
	if err != nil {
		return false, err
	}
	l.opened.Store(true)
	l.conn.Store(conn)
	if l.main {
		l.contact.Made(conn)
	} else {
		l.contact.Watch(conn)
	}
	err = conn.Run(ctx, l, func([]byte) error { return errAnswered }, nil)
	l.conn.Store(nil)
	return true, err
}

// errAnswered means that the other end sent a batch on a stream of ours.
var errAnswered = errors.New("peernet: unexpected messages on an outgoing stream")

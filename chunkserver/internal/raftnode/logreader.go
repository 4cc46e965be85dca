package raftnode

import (
	"context"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// logReader is a goroutine that reads entries for all nodes, in the order of their requests.
type logReader struct {
	clock  *sched.Clock
	posted chan struct{}
	pace   PaceFunc // may be nil
	mu     struct {
		sync.Mutex
		queue []*logRead // each has a share of a window
	}
}

func newLogReader(clock *sched.Clock, pace PaceFunc) *logReader {
	return &logReader{clock: clock, posted: make(chan struct{}, 1), pace: pace}
}

// post queues a read. It does not block.
func (l *logReader) post(r *logRead) {
	l.mu.Lock()
	l.mu.queue = append(l.mu.queue, r)
	l.mu.Unlock()
	wait.Signal(l.posted)
}

// take returns the next read, or nil.
func (l *logReader) take() *logRead {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.queue) == 0 {
		return nil
	}
	r := l.mu.queue[0]
	l.mu.queue = slices.Delete(l.mu.queue, 0, 1)
	return r
}

// run serves until ctx is done.
func (l *logReader) run(ctx context.Context) {
	for ctx.Err() == nil {
		if r := l.take(); r != nil {
			l.read(ctx, r)
			continue
		}
		_, _ = sched.Recv(ctx, l.clock, l.posted, nil) // fails only if ctx is done
	}
}

// read reads the entries and returns them to the worker. It pauses for the hosts only if they write little, so that the
// throttle cannot keep the follower behind.
func (l *logReader) read(ctx context.Context, r *logRead) {
	n := r.n
	began := l.clock.Now()
	r.entries, _ = n.log.Read(r.lo, r.hi, n.w.all.cfg.MessageBytes) // the worker reads a failed entry again, and handles the error
	took := l.clock.Now() - began
	bytes := Payload(r.entries)

	n.w.post(event{n: n, kind: evRead, read: r})
	if l.pace != nil && !r.window.pace.outrun() {
		l.pace(true)(ctx, int(bytes), took)
	}
}

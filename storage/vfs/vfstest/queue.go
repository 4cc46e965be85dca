package vfstest

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// goroutineQueue is the ReadQueue of the file systems for tests. Each read is a ReadAt on its own goroutine.
type goroutineQueue struct {
	readAt  func(p []byte, off int64) (int, error)
	reading sync.WaitGroup
	ended   chan vfs.QueuedRead
	closed  chan struct{}
}

func newGoroutineQueue(readAt func(p []byte, off int64) (int, error)) *goroutineQueue {
	return &goroutineQueue{readAt: readAt, ended: make(chan vfs.QueuedRead, vfs.QueueDepth), closed: make(chan struct{})}
}

func (q *goroutineQueue) Submit(reads []vfs.QueuedRead) int {
	for _, r := range reads {
		q.reading.Go(func() {
			_, r.Err = q.readAt(r.Data, r.Offset)
			q.ended <- r
		})
	}
	return len(reads)
}

func (q *goroutineQueue) Collect(done func([]vfs.QueuedRead)) {
	for {
		select {
		case r := <-q.ended:
			done([]vfs.QueuedRead{r})
		case <-q.closed:
			q.reading.Wait()
			for len(q.ended) > 0 {
				done([]vfs.QueuedRead{<-q.ended})
			}
			return
		}
	}
}

func (q *goroutineQueue) Close() { close(q.closed) }

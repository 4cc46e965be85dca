package diskwatch

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// watchedQueue measures each read from its submission until it is collected.
type watchedQueue struct {
	vfs.ReadQueue
	f  *watchedFile
	mu struct {
		sync.Mutex
		ops [vfs.QueueDepth]operation // by tag
	}
}

// NewReadQueue implements vfs.QueueReader.
func (f *watchedFile) NewReadQueue() vfs.ReadQueue {
	below := vfs.NewReadQueue(f.File)
	if below == nil {
		return nil
	}
	return &watchedQueue{ReadQueue: below, f: f}
}

func (q *watchedQueue) Submit(reads []vfs.QueuedRead) int {
	q.mu.Lock()
	for i := range reads {
		q.mu.ops[reads[i].Tag] = q.f.w.enter(q.f.read)
	}
	q.mu.Unlock()
	taken := q.ReadQueue.Submit(reads)
	q.leave(reads[taken:], nil)
	return taken
}

func (q *watchedQueue) Collect(done func([]vfs.QueuedRead)) {
	q.ReadQueue.Collect(func(reads []vfs.QueuedRead) {
		q.leave(reads, q.f.readLatency())
		for i := range reads {
			q.f.w.in.add(len(reads[i].Data))
		}
		done(reads)
	})
}

func (q *watchedQueue) leave(reads []vfs.QueuedRead, h *histogram) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range reads {
		q.f.w.leave(q.mu.ops[reads[i].Tag], h)
	}
}

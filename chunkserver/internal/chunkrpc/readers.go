package chunkrpc

import (
	"context"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// readQueue bounds the jobs that wait in a lane.
	readQueue = 16 << 10
	// slotBytes is the data that one reader stands for. A longer job takes the slots of up to slotsMax readers, which
	// keeps the disk's own queue short: the small reads wait there too.
	slotBytes, slotsMax = 256 << 10, 4
)

// job is a request that may wait for the disk.
type job interface{ run(ctx context.Context) }

// readers are the goroutines that wait for the disk. Small and large jobs have a lane each, so that a small one never
// waits for a reader that has a large one.
type readers struct{ small, large lane }

// newReaders returns readers with n goroutines in each lane.
func newReaders(n int) *readers {
	r := &readers{}
	for _, l := range []*lane{&r.small, &r.large} {
		l.goroutines = n
		l.ready.L = &l.mu
		l.mu.slots = n
		l.mu.volumes = map[layout.VolumeID]*volumeJobs{}
	}
	return r
}

// add queues a job that reads length bytes of a volume. It returns false if the queue is full.
func (r *readers) add(j job, v layout.VolumeID, length uint32) bool {
	if length < chunkwire.LargeMin {
		return r.small.add(v, queued{j, 1})
	}
	return r.large.add(v, queued{j, min(int(length-1)/slotBytes+1, slotsMax)})
}

// run runs jobs until ctx is done.
func (r *readers) run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, l := range []*lane{&r.small, &r.large} {
		for range l.goroutines {
			wg.Go(func() {
				for j := l.next(0); j.job != nil; j = l.next(j.slots) {
					j.run(ctx)
				}
			})
		}
	}
	<-ctx.Done()
	r.small.stop()
	r.large.stop()
	wg.Wait()
}

// lane is a queue of jobs in which the volumes take turns. The first job of a volume therefore waits for at most one
// job of each other volume to start, however deep their queues are.
type lane struct {
	goroutines int
	// ready is signaled when a job may be able to start.
	ready sync.Cond
	mu    struct {
		sync.Mutex
		// turns and volumes hold the volumes that have jobs waiting.
		turns   fifo[*volumeJobs]
		volumes map[layout.VolumeID]*volumeJobs
		waiting int
		// slots is the number of free slots. A job starts if there is any, so it may be negative.
		slots   int
		stopped bool
	}
}

// queued is a job and the number of slots that it takes while it runs.
type queued struct {
	job
	slots int
}

// volumeJobs are the waiting jobs of a volume.
type volumeJobs struct {
	id layout.VolumeID
	fifo[queued]
}

var volumeQueues = sync.Pool{New: func() any { return new(volumeJobs) }}

func (l *lane) add(v layout.VolumeID, j queued) bool {
	l.mu.Lock()
	if l.mu.waiting == readQueue {
		l.mu.Unlock()
		return false
	}
	q := l.mu.volumes[v]
	if q == nil {
		q = volumeQueues.Get().(*volumeJobs)
		q.id, l.mu.volumes[v] = v, q
		l.mu.turns.push(q)
	}
	q.push(j)
	l.mu.waiting++
	free := l.mu.slots > 0
	l.mu.Unlock()
	if free {
		l.ready.Signal()
	}
	return true
}

// next frees the slots of the caller's last job, and waits for another. It returns no job once the lane is stopped.
func (l *lane) next(freed int) queued {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.mu.slots += freed
	for !l.mu.stopped && (l.mu.waiting == 0 || l.mu.slots <= 0) {
		l.ready.Wait()
	}
	if l.mu.stopped {
		return queued{}
	}
	q := l.mu.turns.pop()
	j := q.pop()
	if q.len() > 0 {
		l.mu.turns.push(q)
	} else {
		delete(l.mu.volumes, q.id)
		volumeQueues.Put(q)
	}
	l.mu.waiting--
	l.mu.slots -= j.slots
	if l.mu.slots > 0 && l.mu.waiting > 0 { // no reader was woken for a job that found no slot
		l.ready.Signal()
	}
	return j
}

func (l *lane) stop() {
	l.mu.Lock()
	l.mu.stopped = true
	l.mu.Unlock()
	l.ready.Broadcast()
}

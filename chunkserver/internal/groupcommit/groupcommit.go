// Package groupcommit writes a disk's raft log. One goroutine batches the updates of all groups into one append with
// one sync, and then completes each of them.
//
//	group 1 ─┐                              ┌─► Written(nil)
//	group 2 ─┼─► Post ────────► one Append ─┼─► Written(nil)
//	group 3 ─┘     │        ▲               └─► Written(nil)
//	               └► store, sync   (the next batch builds up during the sync)
//
// Large entries first pass through two goroutines that store and sync their payloads, so that they do not delay the
// small entries of other groups (payloads.go).
//
// The Writer owns the log: no other goroutine appends to it or compacts it. If the log is full, entries wait for space,
// and updates that free space or need none overtake them (backlog.go). Any other failure is permanent and fails all
// later updates.
package groupcommit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

const (
	// appendBytesMax bounds one Append, in bytes.
	appendBytesMax = 64 << 20
	// compactEvery is the interval between checks for segments that can be freed, and for new space in a full log.
	compactEvery = 100 * time.Millisecond
	// compactIdleEvery replaces compactEvery while the log is short.
	compactIdleEvery = 5 * time.Second
	// shrinkFor is how long the log is compacted after Shrink.
	shrinkFor = time.Second
	// compactStepsMax bounds the compactions of one check, so that appends do not wait long.
	compactStepsMax = 4
)

// Log is the log to write, implemented by *raftlog.Log.
type Log interface {
	StoreTails(updates []raftlog.Update)
	SyncTails(updates []raftlog.Update)
	Unload(u *raftlog.Update)
	Append(updates []raftlog.Update) error
	Compact() (raftlog.Compaction, error)
	CompactPinned() (raftlog.Compaction, error)
	CompactSparse() (raftlog.Compaction, error)
	CompactUnused() (raftlog.Compaction, error)
	Summarize() error
	Length() int
	BatchBytes() int
}

// Completion is notified, on the writer's goroutine, that its update is durable or has failed. It must not block.
type Completion interface{ Written(err error) }

// Hooks are called on the writer's goroutine and must not block.
type Hooks struct {
	// Failed reports once that the log failed.
	Failed func(error)
	// NoSpace reports that the log is out of space. Pinning reports the copysets that keep it longer than its target
	// length.
	NoSpace func()
	Pinning func([]layout.CopysetID)
	// Damaged is called once for each unreadable entry that prevents compaction. Pinning reports the entry's copyset.
	Damaged func(*raftlog.CorruptError)
}

type request struct {
	update raftlog.Update
	done   Completion
	bytes  int64 // of its entries
	loaded bool  // store has taken it
}

// Writer batches updates to the log.
type Writer struct {
	log         Log
	hooks       Hooks
	segments    int
	large       int
	clock       *sched.Clock
	bell        *sched.Bell // of Run
	storeBell   *sched.Bell // of store
	syncBell    *sched.Bell // of sync
	stopped     chan struct{}
	shrinkUntil atomic.Int64 // on the clock
	unfinished  atomic.Int64 // see Unfinished
	mu          struct {
		sync.Mutex
		queue []request // for Append
		payloads
	}

	// Owned by Run.
	batch, spare []request
	waiting      []request     // for space, in order
	held         backlog       // the requests in waiting
	why          error         // the error of the last Append that found no space
	tried        time.Duration // when they were last retried
	updates      []raftlog.Update
	compacted    time.Duration
	truncated    bool // a log was truncated since the last compaction
	failure      error
	damaged      raftlog.CorruptError // the last one that was reported
}

// New returns a Writer that tries to keep the log within the given number of segments. Entries with at least large
// bytes of data are sideloaded.
func New(clock *sched.Clock, log Log, segments, large int, hooks Hooks) *Writer {
	w := &Writer{
		log: log, segments: segments, large: large, hooks: hooks, clock: clock, bell: clock.NewBell(),
		storeBell: clock.NewBell(), syncBell: clock.NewBell(), stopped: make(chan struct{}), held: backlog{},
	}
	w.mu.behind = backlog{}
	return w
}

// Post queues an update without blocking. done may be nil. A copyset's updates are written in order, except that a
// truncation may overtake entries above it.
func (w *Writer) Post(u raftlog.Update, done Completion) {
	r := request{update: u, done: done}
	for _, e := range u.Entries {
		r.bytes += int64(len(e.GetData()))
	}
	w.unfinished.Add(r.bytes)

	var bell *sched.Bell
	w.mu.Lock()
	if large := w.isLarge(&u); large || !w.mu.behind.passes(&u) {
		if w.mu.add(r, large) {
			bell = w.storeBell
		}
	} else {
		w.mu.queue = append(w.mu.queue, r)
		if len(w.mu.queue) == 1 {
			bell = w.bell
		}
	}
	w.mu.Unlock()
	if bell != nil {
		bell.Ring()
	}
}

// Queued returns the size of the entries that are posted but not being written yet, in bytes.
func (w *Writer) Queued() (n int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range w.mu.queue {
		if r := &w.mu.queue[i]; !r.loaded {
			n += r.bytes
		}
	}
	for _, a := range w.mu.aside {
		if !a.loaded {
			n += a.bytes
		}
	}
	return n
}

// Unfinished returns the size of the entries that are posted but not in the log yet, in bytes. It includes Queued.
func (w *Writer) Unfinished() int64 { return w.unfinished.Load() }

// Shrink asks for the log to be made as short as possible, because the disk is nearly full. It does not block.
func (w *Writer) Shrink() {
	w.shrinkUntil.Store(int64(w.clock.Now() + shrinkFor))
	w.bell.Ring()
}

func (w *Writer) isLarge(u *raftlog.Update) bool {
	for _, e := range u.Entries {
		if len(e.GetData()) >= w.large {
			return true
		}
	}
	return false
}

type result chan error

func (r result) Written(err error) { r <- err }

// Do writes one update and waits until it is durable.
func (w *Writer) Do(ctx context.Context, u raftlog.Update) error {
	r := make(result, 1)
	w.Post(u, r)
	written, err := sched.Recv(ctx, w.clock, r, w.stopped)
	if err != nil {
		return err
	}
	return written
}

// Run serves until ctx is done, and then writes all updates that were already posted.
func (w *Writer) Run(ctx context.Context) {
	defer close(w.stopped)
	stores, syncs := w.clock.NewTasks(), w.clock.NewTasks()
	stores.Run(w.store)
	syncs.Run(w.sync)
	ended := false
	for {
		if len(w.waiting) > 0 && (ended || w.clock.Now()-w.tried >= compactEvery) {
			w.retry(ctx)
		}
		w.mu.Lock()
		w.batch = w.mu.queue
		w.mu.queue = w.spare[:0]
		w.mu.Unlock()
		if len(w.batch) == 0 {
			w.spare = w.batch
			if ended {
				w.giveUp()
				return
			}
			if ctx.Err() != nil {
				stores.Stop() // each passes on its requests first
				syncs.Stop()
				ended = true
				continue
			}
			if w.compactDue() {
				w.compact()
			}
			pause := compactEvery
			if !w.needsCompaction() {
				pause = compactIdleEvery // nothing to compact until something is appended
			}
			w.bell.Wait(ctx, w.clock.Now()+pause)
			continue
		}
		w.write(ctx, w.batch)
		clear(w.batch)
		w.spare = w.batch
		if w.compactDue() {
			w.compact()
		}
	}
}

func (w *Writer) compactDue() bool { return w.clock.Now()-w.compacted >= compactEvery }

// take fills w.updates with up to most requests for one Append, and returns their number. A batch of several must fit
// in a normal segment, because a full disk has no space for a larger one.
func (w *Writer) take(reqs []request, most int) int {
	clear(w.updates)
	w.updates = w.updates[:0]
	size := 0
	limit := min(appendBytesMax, w.log.BatchBytes())
	for i := range reqs[:min(most, len(reqs))] {
		size += raftlog.UpdateOverhead
		for _, e := range reqs[i].update.Entries {
			size += len(e.GetData()) + raftlog.EntryOverhead
		}
		if i > 0 && size > limit {
			break
		}
		w.updates = append(w.updates, reqs[i].update)
	}
	return len(w.updates)
}

// write appends the requests' updates and completes them. Requests for which there is no space wait.
func (w *Writer) write(ctx context.Context, reqs []request) {
	if len(w.waiting) > 0 {
		reqs = w.sift(reqs)
	}
	alone := 0 // the number of requests that are written one by one next
	for len(reqs) > 0 {
		most := len(reqs)
		if alone > 0 {
			most = 1
			alone--
		}
		n := w.take(reqs, most)
		err := w.failure
		if err == nil {
			err = w.log.Append(w.updates)
		}
		var bug *raftlog.UpdateError
		switch {
		case errors.As(err, new(*raftlog.NoSpaceError)):
			w.why = err
			alone = 0
			if passing := w.sift(reqs); len(passing) < len(reqs) {
				reqs = passing
				continue
			}
			w.wait(reqs) // the reserve is exhausted too
			return
		case errors.As(err, &bug) && n > 1:
			alone = n // one of them is invalid; do not fail the others
			continue
		case bug != nil:
			w.log.Unload(&w.updates[0])
		case err != nil && ctx.Err() == nil:
			w.fail(err)
		}
		w.complete(reqs[:n], err)
		reqs = reqs[n:]
	}
}

func (w *Writer) complete(reqs []request, err error) {
	for i := range reqs {
		w.unfinished.Add(-reqs[i].bytes)
		w.truncated = w.truncated || reqs[i].update.TruncateTo != 0
		if reqs[i].done != nil {
			reqs[i].done.Written(err)
		}
	}
	w.wrote(reqs)
}

func (w *Writer) fail(err error) {
	if w.failure == nil {
		w.failure = fmt.Errorf("groupcommit: %w", err)
		w.hooks.Failed(w.failure)
	}
}

// needsCompaction reports whether the log should free segments, because it is long or space is short.
func (w *Writer) needsCompaction() bool { return w.log.Length() > w.segments/2 || w.short() }

// short reports whether requests wait for space, or Shrink was called recently.
func (w *Writer) short() bool {
	return len(w.waiting) > 0 || w.clock.Now() < time.Duration(w.shrinkUntil.Load())
}

// pinnedTimes is the multiple of the target length beyond which the log must be pinned by copysets that cannot be
// checkpointed. A log that is merely waiting for checkpoints also exceeds the target, but by less.
const pinnedTimes = 3

// compact frees segments.
func (w *Writer) compact() {
	w.compacted = w.clock.Now()
	needed, truncated := w.needsCompaction(), w.truncated
	w.truncated = false
	if w.failure == nil {
		if err := w.log.Summarize(); err != nil {
			w.fail(err)
		}
	}
	if w.failure != nil || !needed && !truncated {
		return
	}
	steps := compactStepsMax
	compact := w.log.CompactSparse // most live entries are tails, which cost less to truncate than to write again
	switch {
	case !needed:
		compact = w.log.CompactUnused
	case w.short(): // a replica that waits for space cannot truncate its log, and must not block the others
		compact = w.log.CompactPinned
	case w.log.Length() > pinnedTimes*w.segments:
		steps = 1
		compact = w.log.CompactPinned
	}
	for range steps {
		c, err := compact()
		if errors.As(err, new(*raftlog.NoSpaceError)) {
			c, err = w.log.Compact() // it moves less, and names the copysets to truncate
		}
		if err != nil {
			if !errors.As(err, new(*raftlog.NoSpaceError)) {
				w.fail(err)
			}
			return
		}
		if c.Damaged != nil && *c.Damaged != w.damaged {
			w.damaged = *c.Damaged
			w.hooks.Damaged(c.Damaged)
		}
		if len(c.Pinning) > 0 && (c.Damaged != nil || len(w.waiting) > 0 || w.log.Length() > w.segments) {
			w.hooks.Pinning(c.Pinning)
		}
		if !c.More {
			return
		}
	}
}

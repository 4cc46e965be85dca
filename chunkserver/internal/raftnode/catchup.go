package raftnode

import (
	"context"
	"math"
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A follower that catches up needs entries that are only on the disk. The worker must not wait for them, because it also
// serves other copysets. So raft gets no entries until a logReader has read them, and asks again whenever the follower
// responds.
//
//	raft ── Entries ──► not in memory: none ──► logReader ──evRead──► heartbeat ──► response
//	     ── Entries ──► one message's worth, and the next read starts
//
// The worker itself reads only the last Config.MessageBytes of the log, and entries that a logReader could not read.

// catchUpMessages is the number of full messages of old entries that a follower may have unacknowledged, or unapplied,
// before the next one waits. It is small, because all copysets of a disk catch up together.
const catchUpMessages = 2

// logRead is a read of the entries for one message.
type logRead struct {
	n      *Node
	lo, hi uint64
	// pauseBelow is the backlog, in bytes, below which the follower has gained enough on the writes for the next pause.
	// The reader updates it, and sets entries, which stays empty if the first one cannot be read.
	pauseBelow int64
	entries    []*raftpb.Entry
	// done is set by the worker once the reader has returned the read.
	done bool
}

// oldEntries returns the entries from lo on for a follower, possibly none. It returns false if the caller should read them.
func (n *Node) oldEntries(lo, hi, size uint64) ([]*raftpb.Entry, bool) {
	most := n.w.all.cfg.MessageBytes
	if n.log.BytesAfter(lo-1) <= int64(most) {
		return nil, false
	}
	if cached := n.log.Cached(lo, hi, size); len(cached) > 0 {
		return cached, true
	}

	at := slices.IndexFunc(n.reads, func(r *logRead) bool { return r.lo == lo })
	if at < 0 {
		n.startRead(lo, hi, math.MaxInt64)
		return nil, true
	}
	r := n.reads[at]
	if !r.done {
		return nil, true
	}
	if len(r.entries) == 0 {
		return nil, false
	}
	pr := n.followerAt(lo)
	replicating := pr.State == tracker.StateReplicate
	if replicating && n.log.BytesAfter(pr.Match)-n.log.BytesAfter(lo-1) >= int64(catchUpMessages*most) {
		return nil, true
	}

	n.reads = slices.Delete(n.reads, at, at+1)
	next := lo + uint64(len(r.entries))
	if replicating && next < hi && len(n.log.Cached(next, next+1, 0)) == 0 {
		n.startRead(next, hi, r.pauseBelow)
	}
	return r.entries, true
}

// followerAt returns the progress of a follower whose next entry is index, or the zero value.
func (n *Node) followerAt(index uint64) (found progress) {
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		if id != uint64(n.peer) && pr.Next == index {
			found = pr
		}
	})
	return found
}

func (n *Node) startRead(lo, hi uint64, pauseBelow int64) {
	r := &logRead{n: n, lo: lo, hi: hi, pauseBelow: pauseBelow}
	n.reads = append(n.reads, r)
	if n.commitsWithout(lo) {
		n.w.all.paced.post(r)
		return
	}
	n.w.all.prompt.post(r)
}

// commitsWithout reports whether a majority of the voters responds and has the entry at index. Hosts then do not wait for
// a follower that lacks it.
func (n *Node) commitsWithout(index uint64) bool {
	voters := 0
	ahead := 0
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, pr progress) {
		p := layout.PeerID(id)
		if !n.members.Voter(p) {
			return
		}
		voters++
		if p == n.peer || pr.Match >= index && n.reachable(p) {
			ahead++
		}
	})
	return 2*ahead > voters
}

// finishRead makes raft ask for the entries again. A read of an earlier term is no longer listed, and is dropped.
func (n *Node) finishRead(r *logRead) {
	r.done = true
	if slices.Contains(n.reads, r) {
		n.beat()
	}
}

// dropUnwantedReads frees the entries that no follower waits for.
func (n *Node) dropUnwantedReads() {
	n.reads = slices.DeleteFunc(n.reads, func(r *logRead) bool { return r.done && n.followerAt(r.lo).Next == 0 })
}

// logReader is a goroutine that reads entries for all nodes, in the order of their requests.
type logReader struct {
	clock  *sched.Clock
	posted chan struct{}
	pace   PaceFunc // may be nil
	mu     struct {
		sync.Mutex
		queue []*logRead // about one for each follower that lags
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
	select {
	case l.posted <- struct{}{}:
	default:
	}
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

// read reads the entries and returns them to the worker. It pauses for the hosts only if the follower has gained on the
// writes since the last pause, so that the throttle cannot keep it behind.
func (l *logReader) read(ctx context.Context, r *logRead) {
	n := r.n
	began := l.clock.Now()
	r.entries, _ = n.log.Read(r.lo, r.hi, n.w.all.cfg.MessageBytes) // the worker reads a failed entry again, and handles the error
	took := l.clock.Now() - began
	bytes := Payload(r.entries)
	backlog := n.log.BytesAfter(r.lo - 1)
	gained := backlog < r.pauseBelow
	if gained {
		r.pauseBelow = backlog - bytes/2
	}

	n.w.post(event{n: n, kind: evRead, read: r})
	if gained && l.pace != nil {
		l.pace(true)(ctx, int(bytes), took)
	}
}

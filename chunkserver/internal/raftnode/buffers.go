package raftnode

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/internal/base/payload"
)

// The data of large entries is in pooled buffers. A node holds one reference to each, on behalf of all readers in this
// process except the network:
//
//	reader                 has finished when
//	raft, the log writer   the entry is applied, because raft applies only entries that the log has
//	the applier            the entry is applied
//	the log's cache        the node has evicted the entry; only the worker reads the cache
//	the network            it releases the references of its own that each message has (Message.Lent)
//
// A raft snapshot reads blocks, never entries. The table holds for entries that stay in the log. After a new term or a
// raft snapshot, which may replace entries, the node therefore forgets its references without releasing them, and the
// garbage collector frees the buffers. The same happens if the node stops, or if an entry waits for too long.

const (
	// pooledBytesMax limits the entries of all nodes whose buffers wait to be reused, in bytes.
	pooledBytesMax = 128 << 20
	// pooledFor is how long a buffer waits to be reused.
	pooledFor = time.Second
)

// pooled is a buffer with the data of the entries from first to last.
type pooled struct {
	buffer      *payload.Buffer
	first, last uint64
	bytes       int64
	since       time.Duration
}

// arrival is a buffer with the entries of a message that raft has stepped.
type arrival struct {
	buffer  *payload.Buffer
	entries []*raftpb.Entry
}

// buffers holds a node's references.
type buffers struct {
	arrivals []arrival // since the last Ready
	pooled   []pooled  // of the current term, oldest first
}

// keepArrivals keeps the buffers of the received entries that raft appends.
func (w *worker) keepArrivals(n *Node, appended []*raftpb.Entry) {
	for _, a := range n.arrivals {
		if slices.Contains(appended, a.entries[len(a.entries)-1]) {
			w.keep(n, a.buffer, a.entries)
		}
	}
	clear(n.arrivals)
	n.arrivals = n.arrivals[:0]
}

// keep takes over a reference to the buffer of entries that have not left the worker yet.
func (w *worker) keep(n *Node, b *payload.Buffer, entries []*raftpb.Entry) {
	p := pooled{buffer: b, first: entries[0].GetIndex(), last: entries[len(entries)-1].GetIndex(), bytes: Payload(entries), since: w.now}
	if w.all.pooled.Add(p.bytes) > pooledBytesMax {
		w.all.pooled.Add(-p.bytes)
		return
	}
	n.pooled = append(n.pooled, p)
}

// lend returns a new reference to each buffer that holds any of the entries.
func (b *buffers) lend(entries []*raftpb.Entry) (lent []*payload.Buffer) {
	if len(entries) == 0 {
		return nil
	}
	first := entries[0].GetIndex()
	last := entries[len(entries)-1].GetIndex()
	for i := range b.pooled {
		if p := &b.pooled[i]; p.first <= last && first <= p.last {
			lent = append(lent, p.buffer.Retain())
		}
	}
	return lent
}

// recycle releases the buffers of applied entries. All messages of the last Ready must have their references. A leader
// waits until every peer has the entries, so that it resends them from the cache instead of the disk.
func (w *worker) recycle(n *Node) {
	if len(n.pooled) == 0 {
		return
	}
	done := n.RaftApplied()
	if n.state == raft.StateLeader && n.pooled[0].last <= done {
		done = min(done, n.matched(func(*progress) bool { return true }))
	}
	over := 0
	for _, p := range n.pooled {
		if p.last <= done {
			n.log.Evict(p.first, p.last+1)
			p.buffer.Release()
		} else if w.now-p.since < pooledFor {
			break
		}
		over++
	}
	w.forget(n, over)
}

// forget drops the oldest count buffers without releasing them.
func (w *worker) forget(n *Node, count int) {
	for _, p := range n.pooled[:count] {
		w.all.pooled.Add(-p.bytes)
	}
	n.pooled = slices.Delete(n.pooled, 0, count)
}

// matched returns the last index that a leader knows all selected followers to have.
func (n *Node) matched(selected func(*progress) bool) uint64 {
	least := uint64(math.MaxUint64)
	n.raw.WithProgress(func(id uint64, _ raft.ProgressType, p progress) {
		if id != uint64(n.peer) && selected(&p) {
			least = min(least, p.Match)
		}
	})
	return least
}

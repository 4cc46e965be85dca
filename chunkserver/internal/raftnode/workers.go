package raftnode

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Workers drive the nodes of a chunkserver.
type Workers struct {
	cfg      *Config
	clock    *sched.Clock
	now      func() time.Duration
	stopped  <-chan struct{}
	net      Network
	log      *zap.Logger
	liveness *quiesce.Liveness
	workers  []*worker
	// paced reads old entries for followers that catch up, and prompt for those that a quorum needs.
	paced, prompt *logReader
	windows       windows

	queries      queryNumbers
	partners     partners
	nextProposal atomic.Uint64
	proposed     proposalBytes
	inbox        atomic.Int64 // see Received
	unapplied    atomic.Int64 // see Unapplied
	pooled       atomic.Int64 // bytes of the entries whose buffers wait to be reused
}

// New returns workers that are idle until Run. now is the clock for leases; it must be monotonic and never 0. Blocked
// calls return when stopped is closed.
func New(cfg *Config, clock *sched.Clock, now func() time.Duration, stopped <-chan struct{}, net Network, log *zap.Logger) *Workers {
	a := &Workers{cfg: cfg, clock: clock, now: now, stopped: stopped, net: net, log: log}
	var base [8]byte
	_, _ = rand.Read(base[:]) // never fails
	a.nextProposal.Store(binary.LittleEndian.Uint64(base[:]))
	a.queries.origin = a.nextProposal.Load() / 2 // so that the numbers never wrap
	a.queries.last.Store(a.queries.origin)
	_, _ = rand.Read(base[:])
	a.liveness = quiesce.NewLiveness(quiesce.Incarnation(binary.LittleEndian.Uint64(base[:])), cfg.HeartbeatTicks, cfg.ElectionTicks)
	a.paced = newLogReader(clock, cfg.Pace)
	a.prompt = newLogReader(clock, nil)
	for range cfg.Workers {
		a.workers = append(a.workers, newWorker(a))
	}
	return a
}

// Liveness returns the process liveness tracker that quiesced nodes rely on.
func (a *Workers) Liveness() *quiesce.Liveness { return a.liveness }

// Proposed returns the total size of the pending proposals, in bytes.
func (a *Workers) Proposed() int64 { return a.proposed.Bytes() }

// Received returns the size of the received entries that no worker has appended or dropped yet, in bytes.
func (a *Workers) Received() int64 { return a.inbox.Load() }

// Unapplied returns the size of the missed entries that followers here have in their logs, but have yet to apply, in bytes.
func (a *Workers) Unapplied() int64 { return a.unapplied.Load() }

// Run starts the workers and the log readers as tasks.
func (a *Workers) Run(tasks *sched.Tasks) {
	for _, w := range a.workers {
		tasks.Run(w.Run)
	}
	tasks.Run(a.paced.run)
	tasks.Run(a.prompt.run)
}

// Close rejects all queued and future events. The tasks started by Run must have exited.
func (a *Workers) Close() {
	for _, w := range a.workers {
		w.close()
	}
}

// New returns the node of a peer. The node is inactive, and does not call replica, until Start and Attach. out tracks
// the raft snapshots that the peer sends.
func (a *Workers) New(id layout.CopysetID, peer layout.PeerID, replica Replica, out *raftsnap.Outgoing) *Node {
	n := &Node{id: id, peer: peer, w: Owner(a.workers, id), replica: replica, images: out, created: a.now()}
	limits := proposalLimits{Count: int64(a.cfg.ProposalsMax), Bytes: a.cfg.ProposalBytesMax, TotalBytes: a.cfg.TotalBytesMax}
	n.proposals = newProposals(limits, &a.proposed)
	n.seen = map[layout.PeerID]layout.ChunkserverID{}
	n.report.Store(&Report{})
	n.readLease.n = n
	n.leaderTransfer.n = n
	n.quiescence.n = n
	n.installation.n = n
	return n
}

// Owner returns the element of all that serves a copyset. The multiplicative hash spreads consecutive ids.
func Owner[T any](all []T, id layout.CopysetID) T {
	v := uint64(id) * 0x9e3779b97f4a7c15
	return all[(v^v>>32)%uint64(len(all))]
}

// inboxMax limits the bytes of entries queued for the workers. Messages beyond it are dropped, and raft resends them.
const inboxMax = 512 << 20

// Payload returns the total size of the entries' data, in bytes.
func Payload(entries []*raftpb.Entry) (n int64) {
	for _, e := range entries {
		n += int64(len(e.GetData()))
	}
	return n
}

// await waits for a worker's reply.
func (a *Workers) await(ctx context.Context, reply <-chan error) error {
	answer, err := sched.Recv(ctx, a.clock, reply, a.stopped)
	if err != nil {
		return err
	}
	return answer
}

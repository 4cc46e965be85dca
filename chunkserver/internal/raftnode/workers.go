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
	cfg     *Config
	clock   *sched.Clock
	now     func() time.Duration
	stopped <-chan struct{}
	net     Network
	log     *zap.Logger
	pulse   *quiesce.Pulse
	workers []*worker

	nextProposal atomic.Uint64
	proposed     proposalBytes
	inbox        atomic.Int64 // bytes of entries that came in and that no worker has taken
}

// New returns workers that do nothing before Run. Leases end by now, a monotonic clock that is never 0. Orders end when
// stopped is closed.
func New(cfg *Config, clock *sched.Clock, now func() time.Duration, stopped <-chan struct{}, net Network, log *zap.Logger) *Workers {
	a := &Workers{cfg: cfg, clock: clock, now: now, stopped: stopped, net: net, log: log}
	var base [8]byte
	_, _ = rand.Read(base[:]) // never fails
	a.nextProposal.Store(binary.LittleEndian.Uint64(base[:]))
	_, _ = rand.Read(base[:])
	a.pulse = quiesce.NewPulse(quiesce.Incarnation(binary.LittleEndian.Uint64(base[:])), cfg.HeartbeatTicks, cfg.ElectionTicks)
	for range cfg.Workers {
		a.workers = append(a.workers, newWorker(a))
	}
	return a
}

// Pulse has the signs of life of the processes, by which quiet nodes go.
func (a *Workers) Pulse() *quiesce.Pulse { return a.pulse }

// Proposed returns the bytes of all proposals that wait for their outcome.
func (a *Workers) Proposed() int64 { return a.proposed.Bytes() }

// Run starts the workers as tasks.
func (a *Workers) Run(tasks *sched.Tasks) {
	for _, w := range a.workers {
		tasks.Run(w.Run)
	}
}

// Close refuses all that waits, and all that comes. The tasks of Run have ended.
func (a *Workers) Close() {
	for _, w := range a.workers {
		w.close()
	}
}

// New returns the node of a peer, which takes part in nothing before Start and Attach. replica is called after these
// only. images are those that the peer sends.
func (a *Workers) New(id layout.CopysetID, peer layout.PeerID, replica Replica, out *raftsnap.Outgoing) *Node {
	n := &Node{id: id, peer: peer, w: Owner(a.workers, id), replica: replica, images: out}
	limits := proposalLimits{Count: int64(a.cfg.ProposalsMax), Bytes: a.cfg.ProposalBytesMax, TotalBytes: a.cfg.TotalBytesMax}
	n.proposals = newProposals(limits, &a.proposed)
	n.seen = map[layout.PeerID]layout.ChunkserverID{}
	n.report.Store(&Report{})
	n.readLease.n, n.succession.n, n.idleness.n, n.installation.n = n, n, n, n
	return n
}

// Owner returns the goroutine of a copyset; the product spreads numbers that are close to each other.
func Owner[T any](all []T, id layout.CopysetID) T {
	v := uint64(id) * 0x9e3779b97f4a7c15
	return all[(v^v>>32)%uint64(len(all))]
}

// inboxMax bounds the bytes of entries that wait for the workers. Messages above it are dropped, and raft sends them
// again.
const inboxMax = 512 << 20

// Payload returns how many bytes of data entries have.
func Payload(entries []*raftpb.Entry) (n int64) {
	for _, e := range entries {
		n += int64(len(e.GetData()))
	}
	return n
}

// await waits for the answer to an order.
func (a *Workers) await(ctx context.Context, reply <-chan error) error {
	answer, err := sched.Recv(ctx, a.clock, reply, a.stopped)
	if err != nil {
		return err
	}
	return answer
}

package raftsnap

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// queueMax limits the peers waiting for a sender. If the queue is full, raft asks again later.
const queueMax = 1024

// Replica is a peer that sends raft snapshots.
type Replica interface {
	// Image freezes the content. It passes the index, term and members to offer before another entry is applied.
	Image(ctx context.Context, offer func(*raftpb.SnapshotMetadata)) (*blockstore.Image, error)
	// Size returns the allocated bytes of the content.
	Size() int64
	// Leads reports whether the peer is the leader in the given term.
	Leads(term uint64) bool
	// Send sends a raft snapshot with its MsgSnap, and returns once the receiver has installed or rejected it. It adds
	// the transmitted bytes to sent.
	Send(ctx context.Context, to layout.ChunkserverID, m *raftpb.Message, im *blockstore.Image, sent *atomic.Int64) error
	// Sent receives the result of a transfer.
	Sent(to layout.PeerID, err error)
}

// Sender creates and sends the raft snapshots of all peers of a chunkserver.
type Sender struct {
	// Yield reports whether the transfers must end, so that the space which they keep becomes free. It may be nil, and must be set
	// before Run.
	Yield func() bool

	clock    *sched.Clock
	now      func() time.Duration
	patience time.Duration
	queue    chan *Outgoing
	sent     atomic.Int64
}

// NewSender returns a Sender. A request expires unless raft repeats it within patience, as measured by now.
func NewSender(clock *sched.Clock, now func() time.Duration, patience time.Duration) *Sender {
	return &Sender{clock: clock, now: now, patience: patience, queue: make(chan *Outgoing, queueMax)}
}

// Outgoing returns a new tracker for a peer's raft snapshots. event is called after each transfer, and when a raft
// snapshot cannot be created.
func (s *Sender) Outgoing(r Replica, event func(what string, err error)) *Outgoing {
	return &Outgoing{replica: r, event: event, sender: s}
}

// Run creates and sends raft snapshots one at a time until ctx is done. Several goroutines may call it.
//
// A transfer without progress continues beside the next ones. It is not canceled, because the receiver may only be slow.
func (s *Sender) Run(ctx context.Context) {
	successors := s.clock.NewTasks()
	defer successors.Stop()
	s.serve(ctx, successors)
	s.clock.Done(ctx)
}

// serve takes requests until ctx is done, or until a transfer is idle. It then starts a successor, and returns at the
// end of that transfer.
func (s *Sender) serve(ctx context.Context, successors *sched.Tasks) {
	replaced := false
	idle := func() {
		if !replaced {
			replaced = true
			successors.Run(func(ctx context.Context) { s.serve(ctx, successors) })
		}
	}
	for !replaced {
		o, err := sched.Recv(ctx, s.clock, s.queue, nil)
		if err != nil {
			return
		}
		if !o.wanted(s.now() - s.patience) {
			continue
		}
		var x *offer
		im, err := o.replica.Image(ctx, func(at *raftpb.SnapshotMetadata) { x = o.add(at) })
		if err != nil {
			o.record(s.now(), err)
			o.cancel()
			o.event("cannot create raft snapshot", err)
			continue
		}
		m, to := o.await(ctx, s.clock, x, s.clock.Now()+s.patience)
		if m != nil {
			err = s.send(ctx, o, im, m, to, idle)
		}
		o.end(x, s.now(), m != nil && err == nil)
		if m != nil {
			o.replica.Sent(layout.PeerID(m.GetTo()), err)
		}
		im.Close()
	}
}

// Sent returns the bytes of all transfers that have ended, also of failed ones.
func (s *Sender) Sent() int64 { return s.sent.Load() }

// Waiting returns how many peers wait for a free sender.
func (s *Sender) Waiting() int { return len(s.queue) }

func (s *Sender) send(ctx context.Context, o *Outgoing, im *blockstore.Image, m *raftpb.Message, to layout.ChunkserverID, idle func()) error {
	t := &Transfer{Peer: layout.PeerID(m.GetTo()), image: im, whole: o.replica.Size()}
	o.sending.Store(t)
	wanted := func() bool { return o.replica.Leads(m.GetTerm()) && (s.Yield == nil || !s.Yield()) }
	err := t.run(ctx, s.clock, wanted, idle, func(ctx context.Context) error {
		return o.replica.Send(ctx, to, m, im, &t.Sent)
	})
	o.record(s.now(), err)
	s.sent.Add(t.Sent.Load())
	o.sending.CompareAndSwap(t, nil)
	o.event("raft snapshot sent", err)
	return err
}

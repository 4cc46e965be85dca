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

// queueMax bounds the peers that wait for a sender. Raft asks again for a peer that finds no place.
const queueMax = 1024

// Replica is a peer that sends images.
type Replica interface {
	// Image makes an image of the content. Before another entry is applied, it passes the image's index, term and members
	// to offer.
	Image(ctx context.Context, offer func(*raftpb.SnapshotMetadata)) (*blockstore.Image, error)
	// Size returns the allocated bytes of the content.
	Size() int64
	// Leads tells whether the peer leads in that term.
	Leads(term uint64) bool
	// Send sends an image with its MsgSnap, and returns when the other side has installed or refused it. It adds the
	// bytes that have gone to sent.
	Send(ctx context.Context, to layout.ChunkserverID, m *raftpb.Message, im *blockstore.Image, sent *atomic.Int64) error
	// Sent gets the result for the peer that was to have the image. It may wait for the disk.
	Sent(ctx context.Context, to layout.PeerID, err error)
}

// Sender makes and sends the images of all peers of a chunkserver.
type Sender struct {
	clock    *sched.Clock
	now      func() time.Duration
	patience time.Duration
	queue    chan *Outgoing
}

// NewSender returns a Sender. It forgets an order that raft has not repeated within patience, by the clock now.
func NewSender(clock *sched.Clock, now func() time.Duration, patience time.Duration) *Sender {
	return &Sender{clock: clock, now: now, patience: patience, queue: make(chan *Outgoing, queueMax)}
}

// Outgoing returns the images of a peer, none yet. event reports each image that is sent, or not made.
func (s *Sender) Outgoing(r Replica, event func(what string, err error)) *Outgoing {
	return &Outgoing{replica: r, event: event, sender: s}
}

// Run makes images and sends them, one after the other, until ctx ends. Several goroutines may call it.
func (s *Sender) Run(ctx context.Context) {
	for {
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
			o.cancel()
			o.event("image not made", err)
			continue
		}
		m, to := o.await(ctx, s.clock, x, s.clock.Now()+s.patience)
		if m != nil {
			err = s.send(ctx, o, im, m, to)
		}
		o.end(x, s.now(), m != nil && err == nil)
		if m != nil {
			o.replica.Sent(ctx, layout.PeerID(m.GetTo()), err)
		}
		im.Close()
	}
}

// Waiting returns how many peers wait for a free sender.
func (s *Sender) Waiting() int { return len(s.queue) }

func (s *Sender) send(ctx context.Context, o *Outgoing, im *blockstore.Image, m *raftpb.Message, to layout.ChunkserverID) error {
	t := &Transfer{Peer: layout.PeerID(m.GetTo()), Total: o.replica.Size()}
	o.sending.Store(t)
	err := t.run(ctx, s.clock, func() bool { return o.replica.Leads(m.GetTerm()) }, func(ctx context.Context) error {
		return o.replica.Send(ctx, to, m, im, &t.Sent)
	})
	o.sending.CompareAndSwap(t, nil)
	o.event("image sent", err)
	return err
}

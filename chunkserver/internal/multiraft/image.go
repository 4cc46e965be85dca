package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// imaged implements raftsnap.Replica.
type imaged struct{ *Group }

func (g imaged) Image(ctx context.Context, offer func(*raftpb.SnapshotMetadata)) (im *blockstore.Image, err error) {
	err = g.Own(ctx, func(*blockstore.Copyset) (err error) {
		if im, err = g.content.Image(); err != nil {
			return err
		}
		index, term := im.Applied()
		offer(&raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: proto.Clone(g.Members().Conf).(*raftpb.ConfState)})
		return nil
	})
	return im, err
}

func (g imaged) Size() (n int64) {
	for _, bytes := range g.content.Store().Usage() {
		n += bytes
	}
	for _, k := range g.content.Store().History().Kept() {
		n += k.Bytes
	}
	return n
}

func (g imaged) Leads(term uint64) bool { return g.node.Leading() && g.node.Report().Term == term }

func (g imaged) Send(ctx context.Context, to layout.ChunkserverID, m *raftpb.Message, im *blockstore.Image, sent *atomic.Int64) error {
	return g.host.cfg.Transport.Install(ctx, to, Message{Copyset: g.id, Raft: m}, im, sent)
}

func (g imaged) Sent(ctx context.Context, to layout.PeerID, err error) {
	var damaged *blockstore.ChecksumError
	if errors.As(err, &damaged) {
		g.node.Event("damage repaired that an image met", g.host.repairs.RepairBehind(ctx, g.content, damaged))
	}
	g.node.Sent(to, err)
}

func (h *Host) newSender() *raftsnap.Sender {
	patience := 2 * time.Duration(h.cfg.ElectionTicks) * h.cfg.Tick // raft asks whenever the follower answers
	return raftsnap.NewSender(h.clock, h.now, patience)
}

// Incoming takes an image from another chunkserver. It is used by one goroutine.
type Incoming struct {
	g  *Group
	in *raftsnap.Arrival
}

// ReceiveImage begins to take the image that belongs to m, a MsgSnap.
func (h *Host) ReceiveImage(m Message) (*Incoming, error) {
	g := h.Group(m.Copyset)
	if g == nil || m.Raft.GetType() != raftpb.MsgSnap || m.Raft.GetTo() != uint64(g.peer) {
		return nil, ErrNoGroup
	}
	if m.Raft.GetSnapshot().GetMetadata().GetIndex() <= g.Applied() {
		g.node.Deliver(0, &Message{Copyset: m.Copyset, Raft: m.Raft}) // raft tells the leader, which has lost the answer to an earlier one
		return nil, fmt.Errorf("multiraft: copyset %d has applied more than the image", g.id)
	}
	if h.receiving.Add(1) > int64(2*h.cfg.ImagesMax) {
		h.receiving.Add(-1)
		return nil, errors.New("multiraft: too many images come in")
	}
	inst, err := h.cfg.Store.NewInstaller(m.Copyset)
	if err != nil {
		h.receiving.Add(-1)
		return nil, err
	}
	return &Incoming{g, raftsnap.NewArrival(m.Raft, inst)}, nil
}

// Write takes the next bytes of the image; they are not kept.
func (r *Incoming) Write(p []byte) (int, error) { return r.in.Write(p) }

// Finish hands the whole image to raft and waits until it is in place, or not wanted. An image is not wanted if the log
// has its content; Finish returns nil then too.
func (r *Incoming) Finish() error {
	if err := r.in.Sync(); err != nil {
		return err
	}
	r.g.node.Receive(r.in)
	// Also if the sender gives up: the applier may be about to install it.
	result, err := sched.Recv(context.Background(), r.g.host.clock, r.in.Ended, r.g.host.stopped)
	return cmp.Or(err, result)
}

// Close ends the transfer, and frees the blocks of an image that is not in place.
func (r *Incoming) Close() {
	r.in.Abort()
	r.g.host.receiving.Add(-1)
}

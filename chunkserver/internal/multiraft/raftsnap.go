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

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// snapSource implements raftsnap.Replica.
type snapSource struct{ *Group }

func (g snapSource) Image(ctx context.Context, offer func(*raftpb.SnapshotMetadata)) (im *blockstore.Image, err error) {
	err = g.Own(ctx, func(*blockstore.Copyset) (err error) {
		if im, err = g.content.Image(); err != nil {
			return err
		}
		index, term := im.Applied()
		offer(&raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: proto.Clone(g.Members().Conf).(*raftpb.ConfState)})
		g.node.Offered()
		return nil
	})
	return im, err
}

func (g snapSource) Size() int64 { return contentBytes(g.content.Store()) }

// contentBytes returns the allocated bytes of a replica, including its versions.
func contentBytes(cs *blockstore.Copyset) (n int64) {
	for _, bytes := range cs.Usage() {
		n += bytes
	}
	for _, k := range cs.History().Kept() {
		n += k.Bytes
	}
	return n
}

func (g snapSource) Leads(term uint64) bool { return g.node.Leading() && g.node.Report().Term == term }

// Send replaces each damaged block with another peer's copy on the way, and sends it as damaged if there is none. It
// fails if the receiver may have one.
func (g snapSource) Send(ctx context.Context, to layout.ChunkserverID, m *raftpb.Message, im *blockstore.Image, sent *atomic.Int64) error {
	index, _ := im.Applied()
	rescuer := g.host.repairs.NewRescuer(g.content, index, to)
	if d := g.obstacle.Load(); d != nil { // first, or each retry would send everything up to that block again
		_, err := rescuer.Restore(ctx, *d)
		if errors.Is(err, apply.ErrUnreadable) {
			return err
		}
		g.obstacle.Store(nil)
	}

	carried := false
	im.OnDamage(func(e *blockstore.ChecksumError, crc uint32) ([]byte, error) {
		d := apply.Damage{ChecksumError: e, CRC: crc}
		good, err := rescuer.Find(ctx, d)
		if errors.Is(err, apply.ErrUnreadable) {
			g.obstacle.Store(&d)
		}
		if good == nil {
			carried = carried || err == nil
			g.reportDamage(e)
		}
		sent.Add(1) // a part with many bad sectors takes long, but has not stalled
		return good, err
	})
	err := g.host.cfg.Transport.Install(ctx, to, Message{Copyset: g.id, Raft: m, ImageBytes: g.Size()}, im, sent)
	if err != nil && carried && !errors.Is(err, apply.ErrUnreadable) {
		return fmt.Errorf("the replica has damaged blocks, which chunkserver %d accepts only if its release is newer than 0.3.0: %w", to, err)
	}
	return err
}

func (g snapSource) Sent(to layout.PeerID, err error) { g.node.Sent(to, err) }

func (h *Host) newSender() *raftsnap.Sender {
	patience := 2 * time.Duration(h.cfg.ElectionTicks) * h.cfg.Tick // raft asks again whenever the follower responds
	return raftsnap.NewSender(h.clock, h.now, patience)
}

// Incoming receives a raft snapshot from another chunkserver. It is not safe for concurrent use.
type Incoming struct {
	g     *Group
	in    *raftsnap.Arrival
	space *imageSpace
}

// ReceiveImage starts receiving the raft snapshot announced by m, a MsgSnap.
func (h *Host) ReceiveImage(m Message) (*Incoming, error) {
	g := h.Group(m.Copyset)
	if g == nil || m.Raft.GetType() != raftpb.MsgSnap || m.Raft.GetTo() != uint64(g.peer) {
		return nil, ErrNoGroup
	}
	if m.Raft.GetSnapshot().GetMetadata().GetIndex() <= g.Applied() {
		g.node.Deliver(0, &Message{Copyset: m.Copyset, Raft: m.Raft}) // raft notifies the leader, which missed the response to an earlier one
		return nil, fmt.Errorf("multiraft: copyset %d has already applied the raft snapshot's entries", g.id)
	}
	if err := g.node.Err(); err != nil { // it may have no content
		return nil, err
	}
	if h.receiving.Add(1) > int64(2*h.cfg.ImagesMax) {
		h.receiving.Add(-1)
		return nil, errors.New("multiraft: too many incoming raft snapshots")
	}
	space, err := g.reserveImage(&m)
	if err != nil {
		h.receiving.Add(-1)
		return nil, err
	}
	inst, err := h.cfg.Store.NewInstaller(m.Copyset)
	if err != nil {
		h.receiving.Add(-1)
		space.release()
		return nil, err
	}
	return &Incoming{g, raftsnap.NewArrival(m.Raft, inst), space}, nil
}

// Write writes the next bytes of the raft snapshot. It does not retain p.
func (r *Incoming) Write(p []byte) (n int, err error) {
	if err = r.space.take(int64(len(p))); err == nil {
		n, err = r.in.Write(p)
	}
	return n, r.space.failed(err)
}

// WritePart is like Write for the next blockstore.ImagePart.
func (r *Incoming) WritePart(frames, data []byte) error {
	err := r.space.take(int64(len(frames) + len(data)))
	if err == nil {
		err = r.in.WritePart(frames, data)
	}
	return r.space.failed(err)
}

// Finish passes the complete raft snapshot to raft and waits until it is installed. It also returns nil if raft ignores
// the snapshot because the log already covers it.
func (r *Incoming) Finish() error {
	if err := r.in.Sync(); err != nil {
		return err
	}
	damaged := r.in.Damaged()
	if len(damaged) > 0 {
		r.g.setIntact(false) // before the installation, from which on the replica is asked
	}

	r.g.node.Receive(r.in)
	// Wait even if the sender gives up, because the applier may be about to install it.
	result, err := sched.Recv(context.Background(), r.g.host.clock, r.in.Ended, r.g.host.stopped)
	if err := cmp.Or(err, result); err != nil {
		return err
	}

	if len(damaged) == 0 && r.in.Installed() {
		r.g.setIntact(true)
	}
	for _, e := range damaged {
		r.g.reportDamage(e)
	}
	return nil
}

// Close ends the transfer, and frees the raft snapshot's blocks unless it was installed.
func (r *Incoming) Close() {
	r.in.Abort()
	r.space.release()
	r.g.host.receiving.Add(-1)
}

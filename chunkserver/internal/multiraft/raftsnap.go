package multiraft

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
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
		im.RequireTerm(g.content.View().Salvaged().Term)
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
	rescuer := g.host.repairs.NewRescuer(g.content, to)
	if o := g.obstacle.Load(); o != nil { // first, or each retry would send everything up to that block again
		if g.node.Report().Commit < o.appended { // writes wait for the receiver, and so would one that ends the damage
			rescuer.SetAside = g.setAside
		}
		_, err := rescuer.Restore(ctx, o.block)
		if errors.Is(err, apply.ErrUnreadable) {
			g.noteObstacle(o.block)
			return err
		}
		g.obstacle.Store(nil)
	}

	im.OnDamagedBlock(func(b blockstore.DamagedBlock) ([]byte, error) {
		d := apply.DamageIn(index, b)
		good, err := rescuer.Find(ctx, d)
		if errors.Is(err, apply.ErrUnreadable) {
			g.noteObstacle(d)
		}
		if good == nil {
			g.reportDamage(b.ChecksumError)
		}
		sent.Add(1) // a part with many bad sectors takes long, but has not stalled
		return good, err
	})
	return g.host.cfg.Transport.Install(ctx, to, Message{Copyset: g.id, Raft: m, ImageBytes: g.Size()}, im, sent)
}

// snapshotObstacle is a damaged block at which a raft snapshot has failed, and the leader's last log index at that time.
type snapshotObstacle struct {
	block    apply.Damage
	appended uint64
}

func (g snapSource) noteObstacle(d apply.Damage) {
	o := &snapshotObstacle{block: d}
	for _, match := range g.node.Report().Match {
		o.appended = max(o.appended, match)
	}
	g.obstacle.Store(o)
}

func (g snapSource) Sent(to layout.PeerID, err error) { g.node.Sent(to, err) }

func (h *Host) newSender() *raftsnap.Sender {
	patience := 2 * time.Duration(h.cfg.ElectionTicks) * h.cfg.Tick // raft asks again whenever the follower responds
	s := raftsnap.NewSender(h.clock, h.now, patience)
	s.Yield = h.starvesReserved
	return s
}

// SnapshotBytes returns the bytes of the raft snapshots that were sent since New, also of interrupted ones.
func (h *Host) SnapshotBytes() int64 { return h.images.Sent() }

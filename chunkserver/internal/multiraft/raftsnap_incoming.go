package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
)

// Incoming receives a raft snapshot from another chunkserver. It is not safe for concurrent use.
type Incoming struct {
	g     *Group
	in    *raftsnap.Arrival
	space *imageSpace
	// unsized is set until the stream has said how much remains.
	unsized bool
}

// ReceiveImage starts receiving the raft snapshot announced by m, a MsgSnap. The sender passes the result of Incoming.Have to
// blockstore.Image.Omit. It continues an interrupted raft snapshot, whichever leader has sent that.
func (h *Host) ReceiveImage(m Message) (*Incoming, error) {
	g, err := h.imageGroup(&m)
	if err != nil {
		return nil, err
	}
	if !g.resuming.CompareAndSwap(false, true) { // this one would start from zero
		return nil, errors.New("multiraft: the previous raft snapshot of the copyset has not ended yet")
	}
	r, err := g.receive(&m)
	if err != nil {
		g.resuming.Store(false)
		return nil, err
	}
	return r, nil
}

// imageGroup returns the group that needs the raft snapshot announced by m.
func (h *Host) imageGroup(m *Message) (*Group, error) {
	g := h.Group(m.Copyset)
	if g == nil || m.Raft.GetType() != raftpb.MsgSnap || m.Raft.GetTo() != uint64(g.peer) {
		return nil, ErrNoGroup
	}
	if m.Raft.GetSnapshot().GetMetadata().GetIndex() <= g.Applied() {
		g.node.Deliver(0, &Message{Copyset: m.Copyset, Raft: m.Raft}, nil) // raft notifies the leader, which missed an earlier response
		return nil, fmt.Errorf("multiraft: copyset %d has already applied the raft snapshot's entries", g.id)
	}
	if err := g.node.Err(); err != nil { // it may have no content
		return nil, err
	}
	return g, nil
}

// receive returns an Incoming that has no space yet.
func (g *Group) receive(m *Message) (*Incoming, error) {
	h := g.host
	if h.receiving.Add(1) > int64(2*h.cfg.ImagesMax) {
		h.receiving.Add(-1)
		return nil, errors.New("multiraft: too many incoming raft snapshots")
	}
	inst, err := h.cfg.Store.ResumeInstaller(g.id)
	if err != nil {
		h.receiving.Add(-1)
		return nil, err
	}
	return &Incoming{g: g, in: raftsnap.NewArrival(m.Raft, inst), space: g.newImageSpace(m), unsized: true}, nil
}

// Have describes what the replica has; see blockstore.Installer.Have.
func (r *Incoming) Have() []byte { return r.in.Have() }

// Borrows reports whether the raft snapshot keeps blocks of the old content.
func (r *Incoming) Borrows() bool { return r.in.Borrows() }

// Write writes the next bytes of the raft snapshot. It does not retain p.
func (r *Incoming) Write(p []byte) (n int, err error) {
	if err = r.space.take(int64(len(p))); err == nil {
		n, err = r.in.Write(p)
	}
	return n, r.wrote(err)
}

// WritePart is like Write for the next blockstore.ImagePart.
func (r *Incoming) WritePart(frames, data []byte) error {
	err := r.space.take(int64(len(frames) + len(data)))
	if err == nil {
		err = r.in.WritePart(frames, data)
	}
	return r.wrote(err)
}

// wrote handles the result of a write. It reserves the space of a difference as soon as that is known.
func (r *Incoming) wrote(err error) error {
	if err != nil {
		return r.space.failed(err)
	}
	size, known := r.in.Announced()
	if !r.unsized || !known {
		return nil
	}
	r.unsized = false
	return r.space.reserve(size)
}

// Finish passes the complete raft snapshot to raft and waits until it is installed. It also returns nil if raft ignores
// the snapshot because the log already covers it.
func (r *Incoming) Finish() error {
	if err := r.g.content.CanInstall(r.in); err != nil {
		return err
	}
	if err := r.in.Sync(); err != nil {
		return r.space.failed(err)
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

	if r.in.Verified() && r.in.Installed() {
		r.g.setIntact(true)
	}
	for _, e := range damaged {
		r.g.reportDamage(e)
	}
	return nil
}

// Close ends the transfer. If the raft snapshot was not installed, what has arrived is kept for the next ReceiveImage.
// A disk without space for the rest keeps nothing, because its other copysets need the space.
func (r *Incoming) Close() {
	if r.space.lacking {
		r.in.Abort()
		r.g.host.cfg.Store.DropSuspended(r.g.id)
	} else {
		r.in.Suspend()
	}
	r.g.resuming.Store(false)
	r.space.release()
	r.g.host.receiving.Add(-1)
}

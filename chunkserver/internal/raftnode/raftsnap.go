package raftnode

import (
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Receive offers raft a completely received raft snapshot. The result is reported through Arrival.End.
func (n *Node) Receive(image *raftsnap.Arrival) { n.w.post(event{n: n, kind: evImage, image: image}) }

// Offered reports that the raft snapshot that raft asked for is ready.
func (n *Node) Offered() { n.w.post(event{n: n, kind: evSnapOffer}) }

// beat makes a leader send its heartbeats early. Raft asks for a raft snapshot again when its follower responds.
func (o *owned) beat() {
	_ = o.raw.Step(&raftpb.Message{Type: raftpb.MsgBeat.Enum(), From: new(raft.LocalApplyThread)}) // only a leader reacts
}

// Sent reports that a peer has installed its raft snapshot, or why it has not.
func (n *Node) Sent(to layout.PeerID, err error) {
	n.w.post(event{n: n, kind: evSnapStatus, peer: to, err: err})
}

// claimImage passes a MsgSnap to the goroutine that sends its raft snapshot.
func (w *worker) claimImage(n *Node, m *raftpb.Message) {
	if !n.images.Claim(m, n.locate(m)) {
		n.Sent(layout.PeerID(m.GetTo()), errors.New("raftnode: raft snapshot is no longer available"))
	}
}

// installation tracks a raft snapshot that was offered to raft. Only the node's worker uses it.
type installation struct {
	n          *Node
	image      *raftsnap.Arrival
	installing bool             // raft accepted it
	held       []*appendRequest // appends that wait for the installation
}

// receive steps the MsgSnap of a complete raft snapshot.
func (i *installation) receive(ev *event) {
	n := i.n
	w := i.n.w
	if m := ev.image.Message; i.image != nil || !n.dirCheck.Accepts(m) || n.awaitsMetaserver() || n.outdated(m) || n.fromOtherHistory(m) {
		ev.image.End(errors.New("raftnode: another raft snapshot is being installed, or the peer does not know its leader yet"))
		return
	}
	i.image = ev.image
	_ = n.raw.Step(ev.image.Message)
	w.drain(n) // immediately, so that installing shows whether raft accepted it and its members
}

// refuseImage drops a raft snapshot that raft did not accept.
func (i *installation) refuseImage() {
	if i.image != nil && !i.installing {
		i.image.End(nil)
		i.image = nil
	}
}

// installed writes the appends that waited for the raft snapshot.
func (i *installation) installed() {
	n := i.n
	i.image.End(nil)
	i.image = nil
	i.installing = false
	for _, r := range i.held {
		n.replica.Append(r.update, r)
	}
	i.held = nil
}

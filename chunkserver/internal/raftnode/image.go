package raftnode

import (
	"errors"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Receive offers raft an image that is here as a whole. The image's end tells the result.
func (n *Node) Receive(image *raftsnap.Arrival) { n.w.post(event{n: n, kind: evImage, image: image}) }

// Sent notes that the image for a peer is in place there, or why not.
func (n *Node) Sent(to layout.PeerID, err error) {
	n.w.post(event{n: n, kind: evSnapStatus, peer: to, err: err})
}

// claimImage gives a MsgSnap to the sender of its image.
func (w *worker) claimImage(n *Node, m *raftpb.Message) {
	if !n.images.Claim(m, n.locate(m)) {
		n.Sent(layout.PeerID(m.GetTo()), errors.New("raftnode: the image is gone"))
	}
}

// installation is an image that raft was told of. Its worker alone uses it.
type installation struct {
	n          *Node
	image      *raftsnap.Arrival
	installing bool             // raft accepted it
	held       []*appendRequest // the appends that wait until it is in place
}

// receive gives raft the MsgSnap of a whole image.
func (i *installation) receive(ev *event) {
	n, w := i.n, i.n.w
	if i.image != nil || !n.doubt.Takes(ev.image.Message) {
		ev.image.End(errors.New("raftnode: another image is being installed, or the peer does not know its leader yet"))
		return
	}
	i.image = ev.image
	_ = n.raw.Step(ev.image.Message)
	w.drain(n) // at once: installing tells from now on whether raft took it, and its members
}

// refuseImage drops an image that raft did not want.
func (i *installation) refuseImage() {
	if i.image != nil && !i.installing {
		i.image.End(nil)
		i.image = nil
	}
}

// installed writes the appends that waited for the image.
func (i *installation) installed() {
	n := i.n
	i.image.End(nil)
	i.image, i.installing = nil, false
	for _, r := range i.held {
		n.replica.Append(r.update, r)
	}
	i.held = nil
}

package raftsnap

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// gainEvery is how often a peer that has its image must have come closer to the end of the log.
const gainEvery = 10 * time.Second

// offer is an image that raft can take, or that is on its way, or that is installed while its peer still lacks later
// entries.
type offer struct {
	meta *raftpb.SnapshotMetadata
	// claimed is closed when Claim has set the receiver, or when it is certain that there is none.
	claimed chan struct{}
	taken   bool
	message *raftpb.Message
	to      layout.ChunkserverID
	// placed: the peer has the image. lack is how many entries the peer lacked at the last check. At the next one, at
	// due, it must lack fewer.
	placed bool
	lack   uint64
	due    time.Duration
}

// Outgoing are the images that one peer sends. Its methods may be called from any goroutine.
type Outgoing struct {
	replica Replica
	event   func(what string, err error)
	sender  *Sender
	sending atomic.Pointer[Transfer]
	mu      struct {
		sync.Mutex
		// ordered: an image is to be made, or waits for Claim. wanted is when raft last asked for one.
		ordered bool
		wanted  time.Duration
		// open is the offer that waits for Claim, nil for none; all are the offers that keep the log.
		open *offer
		all  []*offer
	}
}

// Want returns the metadata of an image that is ready for raft. If there is none, it orders one and returns nil. Raft
// asks again.
func (o *Outgoing) Want() *raftpb.SnapshotMetadata {
	at := o.take()
	if at == nil && o.order(o.sender.now()) {
		select {
		case o.sender.queue <- o:
		default:
			o.cancel()
		}
	}
	return at
}

// Sending returns the image that is being sent, or nil.
func (o *Outgoing) Sending() *Transfer { return o.sending.Load() }

// order notes that raft asks for an image and there is none. It returns true if the order is new and needs a sender.
func (o *Outgoing) order(now time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	first := !o.mu.ordered
	o.mu.ordered, o.mu.wanted = true, now
	return first
}

// wanted tells whether raft has asked again since then, as it does whenever the follower answers. If not, the order is
// over.
func (o *Outgoing) wanted(since time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.ordered = o.mu.wanted >= since
	return o.mu.ordered
}

// cancel ends an order that comes to nothing. Raft asks again.
func (o *Outgoing) cancel() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.ordered = false
}

// add keeps the log behind a new image, and lets raft take the image. The caller owns the content until then, so that
// the log is not cut between. The offer owns meta from now on.
func (o *Outgoing) add(meta *raftpb.SnapshotMetadata) *offer {
	x := &offer{meta: meta, claimed: make(chan struct{})}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.open = x
	o.mu.all = append(o.mu.all, x)
	return x
}

// take returns the metadata of the open offer for raft, once; nil when there is none.
func (o *Outgoing) take() *raftpb.SnapshotMetadata {
	o.mu.Lock()
	defer o.mu.Unlock()
	x := o.mu.open
	if x == nil || x.taken {
		return nil
	}
	x.taken = true
	return x.meta
}

// Claim assigns the image to raft's MsgSnap and its receiver. It returns false when the image is gone.
func (o *Outgoing) Claim(m *raftpb.Message, to layout.ChunkserverID) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	x := o.mu.open
	if x == nil || x.meta.GetIndex() != m.GetSnapshot().GetMetadata().GetIndex() {
		return false
	}
	x.message, x.to = m, to
	o.closeLocked()
	return true
}

// Drop withdraws the open offer, unless raft has taken it: the receiver needs an image with newer members.
func (o *Outgoing) Drop() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.open != nil && !o.mu.open.taken {
		o.closeLocked()
	}
}

func (o *Outgoing) closeLocked() {
	close(o.mu.open.claimed)
	o.mu.open = nil
}

// await waits for Claim, until the clock reaches until, and ends the order. The message is nil when the image has no
// receiver.
func (o *Outgoing) await(ctx context.Context, clock *sched.Clock, x *offer, until time.Duration) (*raftpb.Message, layout.ChunkserverID) {
	clock.NewBell().WaitOr(ctx, until, x.claimed, nil)
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.open == x {
		o.closeLocked()
	}
	o.mu.ordered = false
	return x.message, x.to
}

// end notes whether the image was installed.
func (o *Outgoing) end(x *offer, now time.Duration, placed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	x.placed, x.lack, x.due = placed, math.MaxUint64, now+gainEvery
	if !placed {
		o.mu.all = slices.DeleteFunc(o.mu.all, func(other *offer) bool { return other == x })
	}
}

// Keep returns the index up to which the log may be cut, at most index. match is each peer's last entry when commit was
// the last committed one, nil if this peer does not lead. The log behind an image stays until its receiver has the
// entries. A receiver that does not gain on the writes loses them: else the log would grow for ever.
func (o *Outgoing) Keep(index uint64, now time.Duration, commit uint64, match map[layout.PeerID]uint64) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	cut := index
	o.mu.all = slices.DeleteFunc(o.mu.all, func(x *offer) bool {
		at := x.meta.GetIndex()
		if x.placed {
			has, known := match[layout.PeerID(x.message.GetTo())]
			at = max(at, has)
			lack := commit - min(has, commit)
			if !known || lack == 0 || now >= x.due && lack >= x.lack {
				return true
			}
			if now >= x.due {
				x.lack, x.due = lack, now+gainEvery
			}
		}
		cut = min(cut, at)
		return false
	})
	return cut
}

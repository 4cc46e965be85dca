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

// gainEvery is the interval within which a peer that has installed its raft snapshot must get closer to the end of the
// log.
const gainEvery = 10 * time.Second

// offer is a raft snapshot that is ready for raft, in transit, or installed on a peer that is still catching up.
type offer struct {
	meta *raftpb.SnapshotMetadata
	// claimed is closed once Claim has set the receiver, or it is certain that there will be none.
	claimed chan struct{}
	taken   bool
	message *raftpb.Message
	to      layout.ChunkserverID
	// placed is set once the peer has installed the raft snapshot. lack is how many entries the peer was missing at the
	// last check. It must be missing fewer at the next check, at due.
	placed bool
	lack   uint64
	due    time.Duration
}

// Outgoing tracks the raft snapshots that one peer sends. It is safe for concurrent use.
type Outgoing struct {
	replica Replica
	event   func(what string, err error)
	sender  *Sender
	sending atomic.Pointer[Transfer]
	mu      struct {
		sync.Mutex
		// ordered is set while a raft snapshot is to be created or waits for Claim. wanted is when raft last asked for
		// one.
		ordered bool
		wanted  time.Duration
		// open is the offer that waits for Claim, or nil. all lists the offers that pin the log.
		open *offer
		all  []*offer
		// err is the result of the last raft snapshot, which ended at failed.
		err    error
		failed time.Duration
	}
}

// Want returns the metadata of a prepared raft snapshot. If there is none, it requests one and returns nil, and raft
// asks again later.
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

// Sending returns the transfer in progress, or nil.
func (o *Outgoing) Sending() *Transfer { return o.sending.Load() }

// order records that raft wants a snapshot. It returns true if the request is new and needs a sender.
func (o *Outgoing) order(now time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expireLocked(now)
	first := !o.mu.ordered
	o.mu.ordered = true
	o.mu.wanted = now
	return first
}

// wanted reports whether raft has asked again since the given time, as it does whenever the follower responds. If not,
// the request expires.
func (o *Outgoing) wanted(since time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.ordered = o.mu.wanted >= since
	return o.mu.ordered
}

// cancel drops a request that cannot be served. Raft asks again.
func (o *Outgoing) cancel() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.ordered = false
}

// add pins the log after a new raft snapshot and offers it to raft. The caller must own the content until then, so that
// the log is not truncated in between. The offer takes ownership of meta.
func (o *Outgoing) add(meta *raftpb.SnapshotMetadata) *offer {
	x := &offer{meta: meta, claimed: make(chan struct{})}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.open = x
	o.mu.all = append(o.mu.all, x)
	return x
}

// take returns the open offer's metadata, only once, or nil if there is none.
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

// Claim assigns the open offer to raft's MsgSnap and its receiver. It returns false if the offer is gone.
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

// Drop withdraws the open offer, unless raft has taken it, because the receiver needs a newer membership.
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

// await waits for Claim until the given time, and ends the request. The message is nil if there is no receiver.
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

// end records whether the raft snapshot was installed.
func (o *Outgoing) end(x *offer, now time.Duration, placed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	x.placed = placed
	x.lack = math.MaxUint64
	x.due = now + gainEvery
	if !placed {
		o.mu.all = slices.DeleteFunc(o.mu.all, func(other *offer) bool { return other == x })
	}
}

// Keep returns the index, at most index, up to which the log may be truncated. match is each peer's last index at the
// time the commit index was commit, or nil if this peer is not the leader. The log after a raft snapshot is retained
// until the receiver has caught up. A receiver that does not gain on the writes loses this protection; otherwise the
// log would grow without bound.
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
				x.lack = lack
				x.due = now + gainEvery
			}
		}
		cut = min(cut, at)
		return false
	})
	return cut
}

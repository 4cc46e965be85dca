package apply

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// Node is a content's raft node, implemented in package raftnode. The applier calls its methods, which must not block.
type Node interface {
	// Applied receives raft's response message for applied entries.
	Applied(resp *raftpb.Message)
	// Changed receives a membership change for the raft node, and the new members.
	Changed(cc *raftpb.ConfChangeV2, m *copyset.Members)
	// Decided gets the outcome of a proposal that this peer made.
	Decided(proposal uint64, out copyset.Outcome)
	// Stuck reports that an entry cannot be applied, temporarily or permanently.
	Stuck(err error, forGood bool)
	// Installed reports that a raft snapshot with the given members has been installed.
	Installed(m *copyset.Members)
	// OtherHistory reports whether another replica has continued alone too.
	OtherHistory() bool
}

// Content is the replicated state and the data of one copyset's peer. Its methods may be called from any goroutine,
// unless they say otherwise.
type Content struct {
	id   layout.CopysetID
	peer layout.PeerID
	ap   *Applier
	node Node
	log  *raftlog.Group

	// Owned by the applier.
	state *copyset.State
	data  *replicaData
	// While an entry cannot be applied (stuck), it and all later ones wait here.
	waiting []task
	stuck   bool
	// While a raft snapshot is being installed (replaced), all tasks wait in later.
	replaced bool
	later    []task

	// Published by the applier.
	store   atomic.Pointer[blockstore.Copyset]
	dead    atomic.Bool
	applied atomic.Uint64
	floor   atomic.Uint64 // no reads below this applied index: a repaired block already contains later entries
	view    atomic.Pointer[copyset.View]
	holds   atomic.Pointer[map[layout.VolumeID]hold] // nil when there is none
	size    atomic.Int64                             // of the state that view belongs to
	members atomic.Pointer[copyset.Members]
	changed atomic.Uint64
	blocked atomic.Pointer[error]

	repairing atomic.Bool // a copy of the damaged block is being fetched
	// repairedLast is the last block that was repaired for an entry. It belongs to whoever has set repairing.
	repairedLast blockOfChunk
}

// NewContent returns an empty content. Call Use and Follow before applying entries.
func (a *Applier) NewContent(id layout.CopysetID, peer layout.PeerID, n Node) *Content {
	c := &Content{id: id, peer: peer, ap: a, node: n}
	empty := copyset.New(nil, 0, 0)
	c.members.Store(empty.Members())
	c.view.Store(empty.View())
	return c
}

func byCopyset(a, b *Content) int { return cmp.Compare(a.id, b.id) }

// ID returns the copyset.
func (c *Content) ID() layout.CopysetID { return c.id }

// Use adopts the data and state of cs. Only the applier may call it, or the content's creator before the first task.
func (c *Content) Use(cs *blockstore.Copyset, err error) error {
	if err != nil {
		return err
	}
	st := copyset.New(nil, 0, 0)
	if b := cs.State(); len(b) > 0 {
		if st, err = copyset.Unmarshal(b); err != nil {
			return err
		}
	}
	index, _ := st.Applied()
	if at, _ := cs.Applied(); at != index {
		return fmt.Errorf("apply: copyset %d: state of index %d with data of %d", c.id, index, at)
	}
	c.state, c.data = st, dataOf(cs)
	c.store.Store(cs)
	c.members.Store(st.Members())
	dropAgain(st, c.data)
	publish(c)
	c.size.Store(int64(st.Size()))
	c.applied.Store(index)
	return nil
}

// Follow sets the log of the entries, and returns the last applied entry. The content must have no tasks yet.
func (c *Content) Follow(log *raftlog.Group) (index, term uint64) {
	c.log = log
	return c.state.Applied()
}

// Break stops a content that has no tasks yet.
func (c *Content) Break() { c.end() }

// end drops all waiting and future entries.
func (c *Content) end() {
	c.dead.Store(true)
	c.waiting = nil
}

// stopped reports whether the content applies no further entries.
func (c *Content) stopped() bool {
	return wait.Ready(c.ap.stopped) || c.dead.Load()
}

// postpone queues a task until the raft snapshot is installed. A checkpoint does not wait, and skips the content
// instead.
func (c *Content) postpone(t *task) {
	if t.kind == taskFreeze {
		t.frozen(nil)
		return
	}
	c.later = append(c.later, *t)
}

// Store returns the data.
func (c *Content) Store() *blockstore.Copyset { return c.store.Load() }

// Applied returns the index of the last applied entry.
func (c *Content) Applied() uint64 { return c.applied.Load() }

// ReadsBlocked reports whether reads are forbidden because a block is ahead of the applied index.
func (c *Content) ReadsBlocked() bool { return c.applied.Load() < c.floor.Load() }

// View returns the part of the state that reads are checked against.
func (c *Content) View() *copyset.View { return c.view.Load() }

// StateSize returns the size of the state, in bytes.
func (c *Content) StateSize() int64 { return c.size.Load() }

// Members returns the membership as of the applied index.
func (c *Content) Members() *copyset.Members { return c.members.Load() }

// Changed returns the index of the entry that last changed the membership, or 0 if the membership came from the store.
// Called after Members, it returns the index of that membership or a later one.
func (c *Content) Changed() uint64 { return c.changed.Load() }

// Blocked returns the reason why an entry cannot currently be applied, or nil.
func (c *Content) Blocked() error {
	if e := c.blocked.Load(); e != nil {
		return *e
	}
	return nil
}

// Apply applies the entries of a MsgStorageApply. It does not block.
func (c *Content) Apply(m *raftpb.Message) { c.ap.post(task{c: c, kind: taskApply, msg: m}) }

// CanInstall returns ErrAhead if a raft snapshot may keep a repaired block that contains later entries than its own.
func (c *Content) CanInstall(image *raftsnap.Arrival) error {
	if image.Borrows() && c.floor.Load() > image.Message.GetSnapshot().GetMetadata().GetIndex() {
		return ErrAhead
	}
	return nil
}

// Install replaces the content with a raft snapshot. It does not block.
func (c *Content) Install(image *raftsnap.Arrival) {
	c.ap.post(task{c: c, kind: taskInstall, image: image})
}

// Freeze freezes the content and passes it to done, or passes nil if it cannot be checkpointed. It does not block.
func (c *Content) Freeze(done func(*blockstore.Frozen)) {
	c.ap.post(task{c: c, kind: taskFreeze, frozen: done})
}

// Retry retries the blocked entries. It does not block.
func (c *Content) Retry() { c.ap.post(task{c: c, kind: taskRetry}) }

// Stop stops the content, and returns once the applier is done with it.
func (c *Content) Stop(ctx context.Context) error { return c.ask(ctx, task{kind: taskStop}) }

// Own makes the applier call fn with the data, between two entries. fn must be quick. If ctx is done first, fn may
// still be called later. Its changes become durable with the next checkpoint.
func (c *Content) Own(ctx context.Context, fn func(*blockstore.Copyset) error) error {
	return c.ask(ctx, task{kind: taskOwn, own: fn})
}

// ask posts a task to the applier and waits for the result.
func (c *Content) ask(ctx context.Context, t task) error {
	t.c = c
	t.reply = make(chan error, 1)
	c.ap.post(t)
	answer, err := sched.Recv(ctx, c.ap.clock, t.reply, c.ap.stopped)
	return cmp.Or(err, answer)
}

// Image returns a frozen view of the content, or ErrAhead if a block is ahead of the applied index. It may only be
// called from a function passed to Own.
func (c *Content) Image() (*blockstore.Image, error) {
	if c.data.Ahead() {
		return nil, ErrAhead
	}
	return c.data.Store().Image(c.state.Marshal())
}

// Copy returns blocks for another peer that has applied the entries up to from. They must be applied here too.
func (c *Content) Copy(ctx context.Context, ch layout.ChunkID, off, length uint32, from uint64) (Copy, error) {
	return owned(ctx, c, func() (Copy, error) {
		version := c.state.VersionAfter(ch.Volume, from)
		got, err := c.data.Copy(ch, off, length, from, version)
		if err != nil {
			return Copy{}, err
		}

		got.At.Salvage = c.View().Salvaged().Number
		got.At.Index, got.At.Term = c.data.Store().Applied()
		if length != layout.BlockSize || c.data.Ahead() {
			return got, nil
		}
		in, ok := instanceIn(c.data.Store(), version, ch, off)
		if ok {
			got.Span = c.spanOf(ch.Volume, in)
		}
		return got, nil
	})
}

// RepairForEntry replaces a damaged block with another peer's copy, which may be newer. Reads are blocked until all
// entries that the copy may contain are applied.
func (c *Content) RepairForEntry(ctx context.Context, ch layout.ChunkID, off uint32, good *Copy) error {
	return c.Own(ctx, func(*blockstore.Copyset) error {
		return c.data.RepairForEntry(ch, off, good, func() { c.floor.Store(max(c.floor.Load(), good.Through)) })
	})
}

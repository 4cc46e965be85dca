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
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// Node is the raft node of a content; package raftnode has it. The applier calls its methods, which must not block.
type Node interface {
	// Applied gets raft's answer to entries that are in the content.
	Applied(resp *raftpb.Message)
	// Changed gets a change of members, for raft's node, and the new members.
	Changed(cc *raftpb.ConfChangeV2, m *copyset.Members)
	// Decided gets the outcome of a proposal that this peer made.
	Decided(proposal uint64, out copyset.Outcome)
	// Stuck tells that an entry can not be applied, at the moment or for good.
	Stuck(err error, forGood bool)
	// Installed tells that an image is in place, with its members.
	Installed(m *copyset.Members)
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
	// While an entry can not be applied (stuck), it and all behind it wait here.
	waiting []task
	stuck   bool
	dead    bool
	// While an image is put in place (replaced), all tasks wait in later.
	replaced bool
	later    []task

	// Published by the applier.
	store   atomic.Pointer[blockstore.Copyset]
	applied atomic.Uint64
	floor   atomic.Uint64 // no reads below this applied index: a repaired block already contains later entries
	view    atomic.Pointer[copyset.View]
	holds   atomic.Pointer[map[layout.VolumeID]hold] // nil when there is none
	size    atomic.Int64                             // of the state that view belongs to
	members atomic.Pointer[copyset.Members]
	changed atomic.Uint64
	blocked atomic.Pointer[error]

	repairing atomic.Bool // a copy of the damaged block that blocks it is being fetched
}

// NewContent returns a content that is empty yet. It needs Use and Follow before entries can be applied.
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

// Use takes over the data and the state of cs. Only the applier calls it, or the creator of a content before its first
// task.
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

// Break ends a content that has no tasks yet.
func (c *Content) Break() { c.end() }

// end drops all waiting entries, and all later ones.
func (c *Content) end() { c.dead, c.waiting = true, nil }

// postpone keeps a task until the image is in place. A checkpoint does not wait for that, and leaves the content out.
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

// Barred tells that some block is newer than the applied index, so that no reads are allowed.
func (c *Content) Barred() bool { return c.applied.Load() < c.floor.Load() }

// View returns the part of the state that decides about reads.
func (c *Content) View() *copyset.View { return c.view.Load() }

// StateSize returns the size of the state, in bytes.
func (c *Content) StateSize() int64 { return c.size.Load() }

// Members returns the membership as of the applied index.
func (c *Content) Members() *copyset.Members { return c.members.Load() }

// Changed returns the index of the entry that made the members; 0: they are in the store. A caller that gets the
// members first gets the index of these or of later ones.
func (c *Content) Changed() uint64 { return c.changed.Load() }

// Blocked returns the reason why an entry can not be applied at the moment, or nil.
func (c *Content) Blocked() error {
	if e := c.blocked.Load(); e != nil {
		return *e
	}
	return nil
}

// Apply applies the entries of a MsgStorageApply. It does not block.
func (c *Content) Apply(m *raftpb.Message) { c.ap.post(task{c: c, kind: taskApply, msg: m}) }

// Install puts an image in place of the content. It does not block.
func (c *Content) Install(image *raftsnap.Arrival) {
	c.ap.post(task{c: c, kind: taskInstall, image: image})
}

// Freeze freezes the content and passes it to done, nil if there is none to be made durable. It does not block.
func (c *Content) Freeze(done func(*blockstore.Frozen)) {
	c.ap.post(task{c: c, kind: taskFreeze, frozen: done})
}

// Retry tries the blocked entries again. It does not block.
func (c *Content) Retry() { c.ap.post(task{c: c, kind: taskRetry}) }

// Stop ends the content, and returns when the applier is done with it.
func (c *Content) Stop(ctx context.Context) error { return c.ask(ctx, task{kind: taskStop}) }

// Own lets the applier call fn with the data, between two entries; fn is quick. When ctx ends first, fn may still be
// called later. Its changes are durable with the next checkpoint.
func (c *Content) Own(ctx context.Context, fn func(*blockstore.Copyset) error) error {
	return c.ask(ctx, task{kind: taskOwn, own: fn})
}

// ask gives the applier a task and waits for its answer.
func (c *Content) ask(ctx context.Context, t task) error {
	t.c, t.reply = c, make(chan error, 1)
	c.ap.post(t)
	answer, err := sched.Recv(ctx, c.ap.clock, t.reply, c.ap.stopped)
	return cmp.Or(err, answer)
}

// Image returns an image of the content; ErrAhead if some block is newer than the applied index. Only a
// function that Own calls may use it.
func (c *Content) Image() (*blockstore.Image, error) {
	if c.data.Ahead() {
		return nil, ErrAhead
	}
	return c.data.Store().Image(c.state.Marshal())
}

// Copy returns blocks for another peer that has applied the entries up to from, which are applied here too.
func (c *Content) Copy(ctx context.Context, ch layout.ChunkID, off, length uint32, from uint64) (Copy, error) {
	got := new(Copy) // may be written when this has returned an error
	err := c.Own(ctx, func(*blockstore.Copyset) (err error) {
		*got, err = c.data.Copy(ch, off, length, from, c.state.VersionBehind(ch.Volume, from))
		return err
	})
	if err != nil {
		return Copy{}, err
	}
	return *got, nil
}

// Mend replaces a damaged block by another peer's copy. Reads wait until all entries that the copy may contain are
// applied.
func (c *Content) Mend(ctx context.Context, ch layout.ChunkID, off uint32, good *Copy) error {
	return c.Own(ctx, func(*blockstore.Copyset) error {
		return c.data.Mend(ch, off, good, func() { c.floor.Store(max(c.floor.Load(), good.Through)) })
	})
}

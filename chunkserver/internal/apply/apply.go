// Package apply applies the committed entries of many copysets to their replicas, using a few goroutines.
//
//	raft ──Apply, Install──► Applier ──► copyset.State ──► replica data   ──► blockstore
//	 ▲                          │
//	 │                          ├─► Content: the state that any goroutine may read
//	 └── Node ◄─────────────────┴─► outcomes
//
// An Applier owns the contents of its copysets: only it modifies them, in task order. It publishes the new state before
// it reports an outcome.
//
// Work for one copyset delays the others by milliseconds at most. Installing a raft snapshot waits for checkpoints, so
// it runs on another goroutine. Meanwhile the Applier leaves that content alone and queues its tasks.
//
// An entry that cannot be applied blocks its copyset until it can. It is retried every second if space is short, and
// after the repair if it hit a damaged block. Any other error stops the local peer. Entries are never skipped.
package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// RetryEvery is the interval at which a blocked entry is retried.
const RetryEvery = time.Second

// Hooks report to the host of the copysets. They are called on the goroutine of Run and must not block.
type Hooks struct {
	// Changed reports that some content has changed.
	Changed func()
	// NoSpace reports that there is no space for an entry.
	NoSpace func()
	// Damaged reports that an entry needs a good copy of a damaged block.
	Damaged func(*Content, *blockstore.ChecksumError)
	// Digest receives, and takes ownership of, a frozen view of a replica that has applied a digest entry. Nil disables
	// digests.
	Digest func(layout.CopysetID, layout.PeerID, *blockstore.Image)
	// Event reports a state change.
	Event func(what string, c *Content, err error)
}

type taskKind uint8

const (
	taskApply   taskKind = iota // msg
	taskInstall                 // image: the raft snapshot that replaces the content
	taskPlaced                  // data, err: the result of the installation
	taskFreeze                  // frozen
	taskOwn                     // own, reply
	taskRetry                   // retry the blocked entries
	taskStop                    // reply: the applier is done with the content
)

type task struct {
	c      *Content
	kind   taskKind
	msg    *raftpb.Message
	from   int // the first unapplied entry of msg
	image  *raftsnap.Arrival
	data   *blockstore.Copyset
	err    error
	frozen func(*blockstore.Frozen)
	own    func(*blockstore.Copyset) error
	reply  chan error
}

// Applier applies the entries of its copysets, in order, and owns their content.
type Applier struct {
	clock   *sched.Clock
	stopped <-chan struct{}
	hooks   Hooks
	mu      struct {
		sync.Mutex
		queue []task
	}
	bell *sched.Bell
	// placing runs the goroutines that install raft snapshots.
	placing *sched.Tasks

	// Owned by Run.
	spare   []task
	blocked []*Content // by copyset
	retried time.Duration
}

// New returns an Applier that does nothing before Run. Callers that wait for it return when stopped is closed.
func New(clock *sched.Clock, stopped <-chan struct{}, hooks Hooks) *Applier {
	return &Applier{clock: clock, stopped: stopped, hooks: hooks, bell: clock.NewBell(), placing: clock.NewTasks()}
}

func (a *Applier) post(t task) {
	a.mu.Lock()
	a.mu.queue = append(a.mu.queue, t)
	first := len(a.mu.queue) == 1
	a.mu.Unlock()
	if first {
		a.bell.Ring()
	}
}

// Run serves until ctx is done and no raft snapshot is being installed.
func (a *Applier) Run(ctx context.Context) {
	for {
		a.mu.Lock()
		tasks := a.mu.queue
		a.mu.queue = a.spare[:0]
		a.mu.Unlock()
		for i := range tasks {
			a.do(&tasks[i])
		}
		clear(tasks)
		a.spare = tasks
		switch {
		case len(tasks) > 0:
			a.hooks.Changed()
			continue
		case ctx.Err() != nil:
			a.placing.Stop() // the next start picks up the installed content
			return
		case a.clock.Now()-a.retried >= RetryEvery:
			a.retried = a.clock.Now()
			for _, c := range slices.Clone(a.blocked) {
				a.retry(c)
			}
		}
		pause := RetryEvery
		if len(a.blocked) == 0 {
			pause = time.Hour
		}
		a.bell.Wait(ctx, a.retried+pause)
	}
}

func (a *Applier) do(t *task) {
	c := t.c
	if c.replaced && t.kind != taskPlaced {
		c.postpone(t)
		return
	}
	switch t.kind {
	case taskApply:
		switch {
		case c.dead.Load():
		case c.stuck:
			c.waiting = append(c.waiting, *t)
		default:
			a.enter(t)
		}
	case taskInstall:
		a.install(t)
	case taskPlaced:
		a.placed(t)
	case taskFreeze:
		if c.dead.Load() || c.data.Ahead() {
			t.frozen(nil)
			return
		}
		t.frozen(c.data.Store().Freeze(c.state.Checkpoint()))
	case taskOwn:
		err := sched.ErrStopped
		if !c.dead.Load() {
			err = t.own(c.data.Store())
		}
		t.reply <- err
	case taskRetry:
		a.retry(c)
	case taskStop:
		c.end()
		a.unblock(c)
		t.reply <- nil
	}
}

// enter applies a task's entries. If one fails, it and all later ones wait.
func (a *Applier) enter(t *task) {
	for entries := t.msg.GetEntries(); t.from < len(entries); t.from++ {
		if err := a.entry(t.c, entries[t.from]); err != nil {
			a.block(t, err)
			return
		}
	}
	t.done()
}

// done notifies raft that a task's entries are applied.
func (t *task) done() {
	for _, resp := range t.msg.GetResponses() {
		t.c.node.Applied(resp)
	}
}

// entry applies one entry, publishes the changes, and only then reports the outcome.
func (a *Applier) entry(c *Content, e *raftpb.Entry) error {
	data, extents, err := c.log.Whole(e)
	if err != nil {
		if !sideload.Summed(data, err) {
			return err
		}
		a.hooks.Event("applying a damaged payload; its blocks need repair", c, err)
	}
	c.data.Begin(e.GetIndex(), sideload.BlocksOf(extents))
	var res copyset.Result
	switch e.GetType() {
	case raftpb.EntryNormal:
		if res, err = c.state.Apply(e.GetIndex(), e.GetTerm(), data, c.data); err != nil {
			return err
		}
	default:
		if err := a.change(c, e); err != nil {
			return err
		}
	}
	c.data.End(e.GetIndex(), e.GetTerm())
	if res.Digest {
		a.digest(c)
	}
	publish(c)
	c.size.Store(int64(c.state.Size()))
	c.applied.Store(e.GetIndex())
	if res.Proposer == c.peer {
		c.node.Decided(res.Proposal, res.Outcome)
	}
	return nil
}

// digest passes on a frozen view of the content, unless a block is ahead of the applied index.
func (a *Applier) digest(c *Content) {
	if a.hooks.Digest == nil {
		return
	}
	switch im, err := c.Image(); {
	case err == nil:
		a.hooks.Digest(c.id, c.peer, im)
	case !errors.Is(err, ErrAhead):
		a.hooks.Event("cannot freeze the replica for a digest", c, err)
	}
}

// change applies a configuration change. The raft node receives the change before it learns that the entry was applied.
func (a *Applier) change(c *Content, e *raftpb.Entry) error {
	cc := &raftpb.ConfChangeV2{}
	if e.GetType() != raftpb.EntryConfChangeV2 {
		return fmt.Errorf("%w: entry type %v", copyset.ErrVersion, e.GetType())
	}
	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		return fmt.Errorf("apply: configuration change: %w", err)
	}
	if copyset.SalvageOf(cc) != nil {
		if err := c.endHistory(e.GetIndex()); err != nil {
			return err
		}
	}
	ok, err := c.state.ApplyChange(e.GetIndex(), e.GetTerm(), cc)
	if err != nil || !ok {
		return err
	}
	m := c.state.Members()
	c.changed.Store(e.GetIndex()) // before the members, see Changed
	c.members.Store(m)
	c.node.Changed(cc, m)
	a.hooks.Event("members changed", c, nil)
	return nil
}

// block parks a failed task. Lack of space and a damaged block are recoverable; any other error stops the local peer.
func (a *Applier) block(t *task, err error) {
	c := t.c
	var damaged *blockstore.ChecksumError
	switch {
	case errors.Is(err, blockstore.ErrNoSpace):
		a.hooks.NoSpace()
	case errors.As(err, &damaged):
		a.hooks.Damaged(c, damaged)
	default:
		c.end()
		c.node.Stuck(err, true)
		return
	}
	if !c.stuck {
		c.node.Stuck(err, false)
	}
	if c.blocked.Load() == nil { // otherwise this was a retry
		a.hooks.Event("copyset blocked", c, err)
	}
	c.stuck = true
	c.waiting = append([]task{*t}, c.waiting...)
	c.blocked.Store(&err)
	if !slices.Contains(a.blocked, c) {
		a.blocked = append(a.blocked, c)
		slices.SortFunc(a.blocked, byCopyset)
	}
}

// unblock removes a content from the retry list.
func (a *Applier) unblock(c *Content) {
	a.blocked = slices.DeleteFunc(a.blocked, func(o *Content) bool { return o == c })
}

// retry runs the waiting tasks again.
func (a *Applier) retry(c *Content) {
	if !c.stuck || c.dead.Load() || c.replaced {
		return
	}
	tasks := c.waiting
	c.waiting = nil
	c.stuck = false
	for i := range tasks {
		a.do(&tasks[i])
	}
	if !c.stuck {
		c.blocked.Store(nil)
		a.unblock(c)
	}
}

// install replaces the content with a raft snapshot, on another goroutine.
func (a *Applier) install(t *task) {
	c, image := t.c, t.image
	if c.dead.Load() {
		image.End(sched.ErrStopped)
		return
	}
	c.replaced = true
	if err := c.CanInstall(image); err != nil { // the block was repaired after the receiver's own check
		a.post(task{c: c, kind: taskPlaced, err: err})
		return
	}
	a.placing.Run(func(context.Context) {
		data, err := image.Finish()
		a.post(task{c: c, kind: taskPlaced, data: data, err: err})
	})
}

// placed resumes with the content of an installed raft snapshot. Raft accepts only snapshots that cover every entry it
// has handed out for applying, so the blocked entries are covered too.
func (a *Applier) placed(t *task) {
	c := t.c
	later := t.c.later
	c.replaced = false
	c.later = nil
	if err := c.Use(t.data, t.err); err != nil {
		c.end()
		c.node.Stuck(fmt.Errorf("apply: raft snapshot: %w", err), true)
	} else {
		for i := range c.waiting {
			c.waiting[i].done()
		}
		c.waiting = nil
		a.retry(c) // no longer blocked
		c.node.Installed(c.Members())
		a.hooks.Event("raft snapshot installed", c, nil)
	}
	for i := range later {
		a.do(&later[i])
	}
}

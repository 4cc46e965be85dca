package multiraft

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/checkpoint"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// Group is this chunkserver's peer of one copyset: a raft node and a replica. Its methods may be called from any
// goroutine.
type Group struct {
	id      layout.CopysetID
	peer    layout.PeerID
	host    *Host
	log     *raftlog.Group
	node    *raftnode.Node
	content *apply.Content
	images  *raftsnap.Outgoing

	logBytes atomic.Int64 // bytes of entries appended since the last checkpoint
	// abandoned is when the group last proposed to abandon a cut, on the host's clock.
	abandoned atomic.Int64
	refusal   atomic.Pointer[refusal] // of the last salvage, or nil
	// shortfall is the last entry or raft snapshot rejected for lack of space, and overdrawn the last entry accepted
	// despite it. dropped is the first missed entry that was dropped.
	shortfall, overdrawn, dropped atomic.Pointer[shortfall]
	fills                         missedFills
	tail                          checkpoint.LogTail
	// intact is when the replica was last known to have no damaged block, on the host's clock, or 0.
	intact atomic.Int64
	// leftAfter is set once the replica is to be deleted, to the number of its last salvage; see leaving.
	leftAfter   atomic.Pointer[uint64]
	removalWait atomic.Pointer[removalWait]
	// obstacle is the damaged block at which the last raft snapshot has failed, or nil.
	obstacle atomic.Pointer[snapshotObstacle]
	// resuming is set while a raft snapshot is being received.
	resuming atomic.Bool
	// truncation orders log truncations before the log's removal. A truncation names only the copyset, which may have
	// another peer here afterwards.
	truncation struct {
		sync.Mutex
		over bool
		// upto is how far the last checkpoint allows the log to be truncated, and posted how far it was ordered to.
		upto, posted uint64
	}
}

// ID returns the copyset's id.
func (g *Group) ID() layout.CopysetID { return g.id }

// Peer returns the id of this chunkserver's peer.
func (g *Group) Peer() layout.PeerID { return g.peer }

// Propose proposes the command, which it encodes before it returns. w always receives a reply. NotLeader and Busy mean
// that the command was not proposed and never takes effect. NotReady means that leadership was lost and the command may
// still take effect; it is safe to retry it with the same seq. An OpFill may block on the disk, and so may a write
// while a voter is nearly full.
func (g *Group) Propose(c *copyset.Command, w Waiter) { g.propose(c, w, false) }

// ProposeCached is Propose for a caller that must not wait for the disk, and for any command but an OpFill. If it
// returns false, nothing has happened, and the caller should use Propose.
func (g *Group) ProposeCached(c *copyset.Command, w Waiter) bool { return g.propose(c, w, true) }

func (g *Group) propose(c *copyset.Command, w Waiter, cached bool) bool {
	if !isBackground(c.Op) {
		g.asked()
	}
	r, ok := g.admit(c, cached)
	if errors.Is(r.Err, errNotCached) {
		return false
	}
	if !ok {
		w.Done(r)
		return true
	}
	p := g.node.Admit(c.Size(), w)
	if p == nil {
		return true
	}
	c.Exact = c.Op == copyset.OpCompareAndWrite || c.Op == copyset.OpRaise && c.Seq != 0
	g.node.Propose(p, c)
	return true
}

// admit rejects commands that need not reach the log. It is only a shortcut: the log has the final say.
func (g *Group) admit(c *copyset.Command, cached bool) (Reply, bool) {
	if r, ok := g.node.CanPropose(); !ok {
		return r, false
	}
	switch {
	case g.content.View().Salvaged().Rejects(c):
		return Reply{Status: Busy, Err: errClosed}, false
	case held(g, c):
		return Reply{Status: Busy, Err: errHeld}, false
	case g.content.StateSize() >= int64(g.host.cfg.StateBytesMax) && g.content.View().Grows(c):
		return Reply{Status: Busy, Err: errStateFull}, false
	}
	return g.admitSpace(c, cached)
}

// Access identifies a reading initiator and its rights.
type Access struct {
	Initiator layout.InitiatorID
	Fence     layout.Fence
	Access    layout.AccessGeneration
}

// ConfirmRead must precede the calls that serve a read, an allocation query or a search for chunks. Their result may be
// sent only after w has got Done; see raftnode.Node.ConfirmRead.
func (g *Group) ConfirmRead(b *ReadBatch, w Waiter) {
	g.asked()
	g.node.ConfirmRead(b, w)
}

// readable checks the lease and the fences. Done with OK means that the read may proceed, or that its data may be used.
func (g *Group) readable(v layout.VolumeID, a *Access) Reply {
	if !g.node.Leased() || g.content.ReadsBlocked() {
		return g.node.NoLease()
	}
	g.node.Touch()
	view := g.content.View()
	if view.Salvaged().Closed {
		return Reply{Status: Busy, Err: errClosed}
	}
	verdict, out := view.Check(v, a.Initiator, a.Fence, a.Access)
	switch verdict {
	case copyset.Pass:
		return Reply{Status: Done, Outcome: copyset.Outcome{Code: copyset.OK}}
	case copyset.Behind:
		return Reply{Status: Behind}
	}
	return Reply{Status: Done, Outcome: out}
}

func served(r Reply) bool { return r.Status == Done && r.Outcome.Code == copyset.OK }

// Read fills dst from offset off of the chunk, and appends the checksums of the whole blocks to crcs. It runs on the
// caller's goroutine and may block on the disk. dst is valid only if the reply is Done and OK.
func (g *Group) Read(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *Access) ([]uint32, Reply) {
	if r := g.readable(ch.Volume, a); !served(r) {
		return crcs, r
	}
	crcs, err := g.content.Store().Read(ch, off, dst, crcs)
	if err != nil {
		return crcs, g.failedRead(ch.Volume, a, err)
	}
	return crcs, g.readable(ch.Volume, a)
}

// Allocated appends the allocation status of the range to runs.
func (g *Group) Allocated(ch layout.ChunkID, off, length uint32, runs []layout.Run, a *Access) ([]layout.Run, Reply) {
	if r := g.readable(ch.Volume, a); !served(r) {
		return runs, r
	}
	runs, err := g.content.Store().Allocated(ch, off, length, runs)
	if err != nil {
		return runs, storeReply(err)
	}
	return runs, g.readable(ch.Volume, a)
}

// storeReply converts a store error into a reply.
func storeReply(err error) Reply {
	switch {
	case errors.As(err, new(*blockstore.ChecksumError)):
		return Reply{Status: Damaged, Err: err}
	case errors.Is(err, blockstore.ErrLost):
		return Reply{Status: Done, Outcome: copyset.Outcome{Code: copyset.Lost}}
	case errors.Is(err, blockstore.ErrRange):
		return Reply{Status: Invalid, Err: err}
	case errors.Is(err, blockstore.ErrRemoved):
		return Reply{Status: NotReady, Err: err} // replaced by a raft snapshot
	case errors.Is(err, blockstore.ErrNoSpace):
		return Reply{Status: Busy, Err: err} // an index file cannot be opened right now
	}
	return Reply{Status: Failed, Err: err}
}

// ReadBlocks reads whole blocks of the replica, on any peer, so that other peers can repair theirs. If from is not 0,
// it waits until that entry is applied and reads between two entries. Otherwise it reads immediately, possibly in the
// middle of an entry.
func (g *Group) ReadBlocks(ctx context.Context, ch layout.ChunkID, off, length uint32, from uint64) (c apply.Copy, err error) {
	for g.Applied() < from {
		if err := g.host.clock.Sleep(ctx, 5*time.Millisecond, g.host.stopped); err != nil {
			return c, err
		}
	}
	if from == 0 && g.leaving() {
		return g.readLeaving(0, ch, off, length)
	}
	if err := g.node.Err(); err != nil {
		return c, fmt.Errorf("multiraft: copyset %d is not running here: %w", g.id, err)
	}
	if from == 0 {
		return g.content.ReadNow(g.content.Store(), ch, off, length)
	}
	return g.content.Copy(ctx, ch, off, length, from)
}

// ReadVersion is like ReadBlocks for a version of the chunk's volume.
func (g *Group) ReadVersion(version uint64, ch layout.ChunkID, off, length uint32) (c apply.Copy, err error) {
	if g.leaving() {
		return g.readLeaving(version, ch, off, length)
	}

	c.Data = make([]byte, length)
	err = g.History(func(h blockstore.History) (err error) {
		c.CRCs, err = h.Read(version, ch, off, c.Data, nil)
		return err
	})
	return c, err
}

// readLeaving reads a version, or the current content, of a replica that is to be deleted. The replica may have stopped
// or be distrusted: this is the last chance for its blocks, and the caller checks that they are the right version.
func (g *Group) readLeaving(version uint64, ch layout.ChunkID, off, length uint32) (c apply.Copy, err error) {
	cs, err := g.host.cfg.Store.Copyset(g.id)
	if err != nil {
		return c, err
	}

	if version == 0 {
		return g.content.ReadNow(cs, ch, off, length)
	}

	barred := g.content.ReadsBlocked() // as in History
	c.Data = make([]byte, length)
	c.CRCs, err = cs.History().Read(version, ch, off, c.Data, nil)
	if err == nil && (barred || g.content.ReadsBlocked()) {
		return c, errCatchingUp
	}
	return c, err
}

// errCatchingUp means that a repaired block is ahead of the applied index.
var errCatchingUp = errors.New("multiraft: the replica is catching up after a repair")

// History calls f with this replica's versions, on any peer. f must only read, and its result is valid only if History
// returns nil.
func (g *Group) History(f func(blockstore.History) error) error {
	if err := g.node.Err(); err != nil {
		return err
	}
	barred := g.content.ReadsBlocked() // such a block may be in a version that other replicas have dropped
	if err := f(g.content.Store().History()); err != nil {
		return err
	}
	if barred || g.content.ReadsBlocked() {
		return errCatchingUp
	}
	return nil
}

// Probe checks for damage that a mutation of the range would hit when applied; see apply.Probe.
func (g *Group) Probe(ch layout.ChunkID, off, length uint32, all bool) error {
	return apply.Probe(g.content.Store(), ch, off, length, all)
}

// ChangeMembers proposes a membership change without waiting for it to take effect. It returns ErrNotLeader,
// ErrRemovalWaits, or the reason why the change is invalid.
func (g *Group) ChangeMembers(ctx context.Context, c *copyset.Change) error {
	if err := g.checkChange(c); err != nil {
		return err
	}
	return g.node.ChangeMembers(ctx, c)
}

// TransferLeader starts a leadership transfer to the given peer. The leader serves no reads from then on.
func (g *Group) TransferLeader(ctx context.Context, to layout.PeerID) error {
	return g.node.TransferLeader(ctx, to)
}

// Members returns the membership as of the applied index.
func (g *Group) Members() *copyset.Members { return g.content.Members() }

// Leading reports whether this peer believes that it is the leader. Only Read and Propose can tell for certain.
func (g *Group) Leading() bool { return g.node.Leading() }

// Quiet reports whether this peer is quiesced.
func (g *Group) Quiet() bool { return g.node.Quiet() }

// ConfirmLeader reports whether this peer is still working on its pending requests; see raftnode.Node.ConfirmLeader.
func (g *Group) ConfirmLeader() Reply { return g.node.ConfirmLeader() }

// CommitTime returns how long a recent commit took; see raftnode.Node.CommitTime.
func (g *Group) CommitTime() time.Duration { return g.node.CommitTime() }

// Applied returns the index of the last applied entry.
func (g *Group) Applied() uint64 { return g.content.Applied() }

// Own calls fn with the group's content on the goroutine that owns it; see apply.Content.Own.
func (g *Group) Own(ctx context.Context, fn func(*blockstore.Copyset) error) error {
	return g.content.Own(ctx, fn)
}

// Yield starts a leadership transfer to the voter with the longest log.
func (g *Group) Yield(ctx context.Context) error { return g.node.Yield(ctx) }

package cluster

import (
	"context"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// Hooks are called at key moments of a run. Faults, checks and deliberate bugs attach here, so that the cluster need
// not know them. NewHooks returns hooks that change nothing.
type Hooks struct {
	// Added: a chunkserver was added, and has not started.
	Added func(n *Node)
	// Disk returns the file system of a chunkserver that starts. fs is its simulated disk.
	Disk func(p *Process, fs vfs.FS) vfs.FS
	// Fault decides the fault of an operation on the disk.
	Fault func(p *Process, op vfstest.Op) vfstest.Fault
	// Opened: a chunkserver has opened its log and its store. An error keeps it from serving.
	Opened func(p *Process) error
	// Configure changes the configuration of a chunkserver that starts.
	Configure func(p *Process, cfg *multiraft.Config)
	// Crashing: a chunkserver crashes. Its disk still has the unsynced writes.
	Crashing func(p *Process)
	// Crashed: the disk is as the next start finds it.
	Crashed func(n *Node)
	// Changing: a leader is about to get the first order for a membership change. The hook may sleep.
	Changing func(s *Copyset, lead *Node)
	// Left: a peer was replaced and is no longer a member. lead is the copyset's leader.
	Left func(s *Copyset, c *Replacement, lead *Node)
	// Sent: raft messages leave a chunkserver. Received: they have arrived at one.
	Sent     func(p *Process, to layout.ChunkserverID, msgs []multiraft.Message)
	Received func(p *Process, from layout.ChunkserverID, msgs []multiraft.Message)
	// Arriving may alter a raft message before a chunkserver gets it.
	Arriving func(p *Process, m *multiraft.Message)
	// Read serves a read, Propose a mutation.
	Read    func(p *Process, s *Copyset, o *Operation, a *multiraft.Access, dst []byte, g *multiraft.Group) multiraft.Reply
	Propose func(p *Process, g *multiraft.Group, cmd *copyset.Command) multiraft.Reply
	// Copy serves blocks to a peer that repairs its own.
	Copy func(ctx context.Context, g *multiraft.Group, ch layout.ChunkID, off, length uint32, from uint64) (apply.Copy, error)
	// Offered: the receiver of a difference says what it has, which the hook may alter. Streaming: it has written a part.
	// Finishing: it has written all, and merges them with its old content before any other task runs.
	Offered   func(s *Stream, have []byte)
	Streaming func(s *Stream)
	Finishing func(s *Stream)
	// Snapshot: a snapshot is ready to be read.
	Snapshot func(*Snapshot)
	// Salvage changes the order of a salvage before a chunkserver gets it.
	Salvage func(*multiraft.Salvage)
	// Stepped: a task has reached its next wait, or an event has happened.
	Stepped func()
	// Decide has a metaserver of a Pair decide, and Forget returns its record after a restore.
	Decide func(a *Active, s *takeover.State) Order
	Forget func(r takeover.Record, token uint64) takeover.Record
	// Diverged: that metaserver has found two histories.
	Diverged func(a *Active)
	// Ordering may alter its order before a chunkserver checks it. Accepted: the chunkserver is about to execute it. That hook may sleep.
	Ordering func(p *Process, o *Order)
	Accepted func(p *Process, o Order)
}

// NewHooks returns hooks that change nothing.
func NewHooks() *Hooks {
	return &Hooks{
		Added:     func(*Node) {},
		Disk:      func(_ *Process, fs vfs.FS) vfs.FS { return fs },
		Fault:     func(*Process, vfstest.Op) vfstest.Fault { return vfstest.Fault{} },
		Opened:    func(*Process) error { return nil },
		Configure: func(*Process, *multiraft.Config) {},
		Crashing:  func(*Process) {},
		Crashed:   func(*Node) {},
		Changing:  func(*Copyset, *Node) {},
		Arriving:  func(*Process, *multiraft.Message) {},
		Left:      func(*Copyset, *Replacement, *Node) {},
		Sent:      func(*Process, layout.ChunkserverID, []multiraft.Message) {},
		Received:  func(*Process, layout.ChunkserverID, []multiraft.Message) {},
		Read:      (*Process).ServeRead,
		Propose:   (*Process).ProposeOnce,
		Copy: func(ctx context.Context, g *multiraft.Group, ch layout.ChunkID, off, length uint32, from uint64) (apply.Copy, error) {
			return g.ReadBlocks(ctx, ch, off, length, from)
		},
		Offered:   func(*Stream, []byte) {},
		Streaming: func(*Stream) {},
		Finishing: func(*Stream) {},
		Snapshot:  func(*Snapshot) {},
		Salvage:   func(*multiraft.Salvage) {},
		Stepped:   func() {},
		Decide:    (*Active).Decide,
		Forget:    takeover.Record.Forget,
		Diverged:  func(*Active) {},
		Ordering:  func(*Process, *Order) {},
		Accepted:  func(*Process, Order) {},
	}
}

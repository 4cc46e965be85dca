package multiraft

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Transport carries messages, raft snapshots and blocks between chunkservers.
type Transport interface {
	raftnode.Network
	apply.Peers
	// Install sends a raft snapshot with its MsgSnap, and returns once the receiver has installed or rejected it. It
	// adds the transmitted bytes to sent.
	Install(ctx context.Context, to layout.ChunkserverID, m Message, im *blockstore.Image, sent *atomic.Int64) error
	// CheckRemoval calls Group.CheckRemoval on another chunkserver.
	CheckRemoval(ctx context.Context, to layout.ChunkserverID, q Removal) error
}

// Config configures a Host. Default returns the values for production.
type Config struct {
	// Self is this chunkserver. Required.
	Self layout.ChunkserverID
	// Log, Store and Transport are borrowed until Run returns. Required.
	Log       *raftlog.Log
	Store     *blockstore.Store
	Transport Transport
	// FS and Dir hold the list of peers. Required.
	FS  vfs.FS
	Dir string
	// DirUnconfirmed is set if no metaserver has confirmed the directory, which may therefore be a stale copy. Until
	// Host.ConfirmDir, peers query the other voters before they take part (raftnode/dircheck.go).
	DirUnconfirmed bool
	// Logger may be nil.
	Logger *zap.Logger
	// Config holds the timings and limits of the raft nodes.
	raftnode.Config
	// Appliers is the number of goroutines that apply entries, at least 1.
	Appliers int
	// StateBytesMax is the size of a group's replicated state (copyset.State.Size) at which commands that would grow it
	// get Busy. It is below the store's limit, because such commands may already be in flight.
	StateBytesMax int
	// A group is checkpointed CheckpointEvery after its first change since the last checkpoint, or once its log has
	// grown by CheckpointBytes. If the log has more than SegmentsMax segments, the groups that pin the oldest one are
	// checkpointed too.
	CheckpointEvery time.Duration
	CheckpointBytes int64
	SegmentsMax     int
	// TailEntries and TailBytes limit the log that a checkpoint retains for lagging followers.
	TailEntries uint64
	TailBytes   int64
	// RetainBytes limits how long the log may get for members that lack more than the tail (retention.go). With 0, as in
	// Default, they get a raft snapshot.
	RetainBytes int64
	// ImagesMax limits the raft snapshots sent concurrently, apart from those that have stopped making progress.
	ImagesMax int
	// SpaceMargin is the free space, in bytes above the store's reserve, below which growth gets NoSpace instead of
	// being proposed, here and by the leaders of the voters here. Package diskspace describes what it is kept for.
	SpaceMargin int64
	// Reserved knows the volumes for which the disk keeps space. It may be nil.
	Reserved ReservedVolumes
	// Digest receives, and takes ownership of, a frozen view of a replica that has applied a digest entry. It must not
	// block. Nil disables digests.
	Digest func(layout.CopysetID, layout.PeerID, *blockstore.Image)
	// Damaged receives the damaged blocks that requests and raft snapshots have hit, and that no peer could repair. The
	// block may be in any version of its volume. It must not block, and may be nil.
	Damaged func(*blockstore.ChecksumError)
	// Clock measures leases. It must be monotonic and keep running while the machine is suspended; its origin is
	// arbitrary. Nil means the time since New.
	Clock func() time.Duration
	// Scheduler runs the goroutines. Nil means the Go runtime. With another scheduler, Workers and Appliers must not
	// depend on the machine.
	Scheduler sched.Scheduler
}

// Default returns the configuration for production, without the required fields.
func Default() Config {
	nodes := raftnode.Default()
	return Config{
		Config: nodes, Appliers: nodes.Workers, StateBytesMax: blockstore.StateMax / 4 * 3,
		CheckpointEvery: 30 * time.Second, CheckpointBytes: 128 << 20, SegmentsMax: 16,
		TailEntries: 1024, TailBytes: 16 << 20, ImagesMax: 2, SpaceMargin: 256 << 20,
	}
}

// Validate returns an error for the first field that is missing or out of range.
func (c *Config) Validate() error {
	switch {
	case c.Self == 0 || c.Log == nil || c.Store == nil || c.Transport == nil || c.FS == nil || c.Dir == "":
		return errors.New("multiraft: Self, Log, Store, Transport, FS and Dir are required")
	case c.Appliers < 1:
		return fmt.Errorf("multiraft: %d appliers", c.Appliers)
	case c.StateBytesMax < 1 || c.StateBytesMax > blockstore.StateMax:
		return fmt.Errorf("multiraft: %d bytes of replicated state, %d at most", c.StateBytesMax, blockstore.StateMax)
	case c.CheckpointEvery <= 0 || c.CheckpointBytes < 1 || c.SegmentsMax < 1 || c.ImagesMax < 1:
		return errors.New("multiraft: CheckpointEvery, CheckpointBytes, SegmentsMax and ImagesMax must be positive")
	}
	return c.Config.Validate()
}

// The types of package raftnode that callers of a Group need.
type (
	// Message is one raft message between two chunkservers.
	Message = raftnode.Message
	// Reply is the response to a proposal or read.
	Reply = raftnode.Reply
	// Waiter gets the reply to a proposal, or the confirmation of a read.
	Waiter = raftnode.Waiter
	// ReadBatch collects reads that are confirmed together.
	ReadBatch = raftnode.ReadBatch
)

// The statuses of a Reply; see raftnode.Status.
const (
	Done      = raftnode.Done
	NotLeader = raftnode.NotLeader
	NotReady  = raftnode.NotReady
	Behind    = raftnode.Behind
	Busy      = raftnode.Busy
	NoSpace   = raftnode.NoSpace
	Damaged   = raftnode.Damaged
	Failed    = raftnode.Failed
	Invalid   = raftnode.Invalid
)

// Errors of Host.
var (
	// ErrNoGroup means that this chunkserver has no peer of the copyset, or a different one.
	ErrNoGroup = errors.New("multiraft: no such peer")
	// ErrExists means that this chunkserver already has another peer of the copyset.
	ErrExists = errors.New("multiraft: the copyset has another peer here")
	// ErrRemoved means that the peer was removed from this chunkserver. Its id is never reused.
	ErrRemoved = raftnode.ErrRemoved
	// ErrDistrusted means that the replica's content differs from the majority's.
	ErrDistrusted = errors.New("multiraft: the replica differs from the others")
	// ErrStopped means that the host is stopping.
	ErrStopped = raftnode.ErrStopped
	// ErrNotLeader means that the operation requires the leader.
	ErrNotLeader = raftnode.ErrNotLeader
	// ErrImpaired means that the leadership stays, because the link to its successor was slow or broken a short time ago.
	ErrImpaired = raftnode.ErrImpaired
	// errStateFull means that a copyset stores too many outcomes that their clients have not acknowledged.
	errStateFull = errors.New("multiraft: the copyset has too many unacknowledged outcomes")
)

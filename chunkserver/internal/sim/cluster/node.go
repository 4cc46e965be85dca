package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/loop"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// Node is a chunkserver with its disk, across all its starts and crashes.
type Node struct {
	Cluster *Cluster
	ID      layout.ChunkserverID
	Mem     *vfstest.Mem
	Index   *pebblevfs.MemFS
	Process *Process // nil while it is down
	starts  uint64
	Clock   loop.Clock
	Rand    *rand.Rand    // of the disk and the clock
	Slow    time.Duration // the most that a sync of the log takes
	Lost    error         // why the disk is not used any more
	// Erased are the peers that were removed here.
	Erased map[PeerName]bool
	// Revision is the highest election revision of a metaserver that it has stored.
	Revision int64
	// paused: a hypervisor has paused the machine. Its clock resumes at runningRate.
	paused      bool
	runningRate float64
}

// Sick reports whether the disk has this run's DiskFault.
func (n *Node) Sick() bool { return int(n.ID) <= n.Cluster.Plan.Sick }

// Clock implements loop.Owner.
func (p *Process) Clock() time.Duration { return p.Node.Clock.At(p.Node.Cluster.Now) }

// TrueTime implements loop.Owner.
func (p *Process) TrueTime(at time.Duration) time.Duration { return p.Node.Clock.True(at) }

// Stopped implements loop.Owner.
func (p *Process) Stopped() bool { return p.Paused || p.Node.paused }

// Dead implements loop.Owner.
func (p *Process) Dead() bool { return p.dead }

// Process is a chunkserver from its start to its crash.
type Process struct {
	Node   *Node
	fs     vfs.FS
	Paused bool
	dead   bool // its operations have no effect any more
	// CrashIn is the number of disk changes until the crash; 0: no crash. CrashLate: the last change is still made.
	CrashIn   int
	CrashLate bool
	Log       *raftlog.Log
	Store     *blockstore.Store
	Host      *multiraft.Host // nil until it serves
	stop      context.CancelFunc
	// A slow sync of the data file holds the store's lock of checkpoints. So no sync is slow while images come in
	// (taking) or peers are made (until placed). Both wait for a slow sync to end (syncing).
	syncing, Taking int
	Placed          bool
	// replacing counts the whole raft snapshots that are being installed, and replacedAt is the step in which the last one
	// ended.
	replacing  int
	replacedAt uint64
	// staged has the copysets for which this process has begun a raft snapshot from the start.
	staged map[layout.CopysetID]bool
	obeyed int // the last of metaserver.wanted that was obeyed
	// Leaving: it announces its stop. unconfirmed: no metaserver has confirmed its directory yet.
	Leaving, unconfirmed bool
	// changing counts the accepted orders that may still change the membership.
	changing int
}

// A chunkserver that crashed starts again after restartMin to restartMax.
const (
	restartMin = 20 * time.Millisecond
	restartMax = 4 * time.Second
)

// Names of tasks that the disk treats in a special way.
const (
	taskHost   = "host"
	taskRead   = "read"
	taskGather = "gather"
	taskOrders = "orders"
)

// TaskReceive is the name of a task that receives a difference.
const TaskReceive = "receive"

// BlocksFile is the data file.
const BlocksFile = "store/blocks"

// errCrashed is the error of every disk operation after a crash.
var errCrashed = errors.New("sim: crashed")

// Format gives the chunkserver an empty disk.
func (n *Node) Format() {
	n.Mem = vfstest.NewMem()
	n.Index = pebblevfs.NewCrashableMem()
	n.Mem.SetCapacity(n.Size())
}

// Start starts the process, unless it is running or the disk is out of use.
func (n *Node) Start() {
	if n.Process != nil || n.Lost != nil {
		return
	}
	n.starts++
	p := &Process{Node: n, staged: map[layout.CopysetID]bool{}}
	n.Process = p
	p.fs = n.Cluster.hooks.Disk(p, vfstest.NewFault(n.Mem, p.inject))
	if n.ID == 1 && n.starts == 1 && !n.Cluster.Plan.CatchUps {
		p.CrashIn = n.Cluster.opts.CrashAt
	}
	n.Cluster.Say("chunkserver %d starts", n.ID)
	n.Cluster.Spawn(p, "boot", func() {
		if err := p.run(); err != nil && !p.dead {
			n.Cluster.Stats.Refused++
			if n.Cluster.Plan.Ill != Healthy {
				n.Cluster.Say("chunkserver %d does not start: %v", n.ID, err)
				n.Lost = err
				p.Crash()
				return
			}
			n.Cluster.Find("chunkserver %d does not start: %v", n.ID, err)
		}
	})
}

// The sizes are small, so that segments change and checkpoints happen within a few writes.
const (
	segmentSize   = 96 << 10
	segmentsMax   = 4
	messageBytes  = 128 << 10
	inflightBytes = 8 * messageBytes
	growStep      = 1 << 20
	// reserve and spaceMargin are the store's reserve and the host's margin above it, in bytes.
	reserve     = 256 << 10
	spaceMargin = 64 << 10
)

// run opens the disk and serves, until the process ends.
func (p *Process) run() (err error) {
	n := p.Node
	id := byte(n.ID)
	p.Log, err = raftlog.Open(p.fs, "log", raftlog.Options{
		Identity: [16]byte{id}, SegmentSize: segmentSize, CacheBytes: n.Cluster.Plan.CacheBytes, Spares: n.Cluster.Plan.LogSpares,
	})
	if err != nil {
		return fmt.Errorf("log: %w", err)
	}
	p.Store, err = blockstore.Open(p.fs, "store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: n.ID}, blockstore.Options{
		IndexFS: n.Index, GrowStep: growStep, FlushWriters: 1, DeferBelow: n.Cluster.Plan.DeferBelow, IndexCacheSize: 256 << 10,
		CacheSize: n.Cluster.Plan.LeafCache, Reserve: n.reserve(),
	})
	if err != nil {
		return fmt.Errorf("store: %w", err)
	}
	if err = n.Cluster.hooks.Opened(p); err != nil {
		return err
	}
	cfg := multiraft.Default()
	cfg.Self = n.ID
	cfg.Log = p.Log
	cfg.Store = p.Store
	cfg.Transport = &port{cl: n.Cluster, process: p}
	cfg.FS = p.fs
	cfg.Dir = "/"
	cfg.Scheduler = processScheduler{p}
	cfg.Workers, cfg.Appliers = 1, 1
	cfg.MessageBytes = messageBytes
	cfg.InflightBytes = inflightBytes
	cfg.InflightMessages = 16
	cfg.CheckpointEvery = n.Cluster.Plan.CheckpointEvery
	cfg.CheckpointBytes = 256 << 10
	cfg.SegmentsMax = segmentsMax
	cfg.TailEntries = n.Cluster.Plan.TailEntries
	cfg.TailBytes = 128 << 10
	cfg.RetainBytes = n.Cluster.Plan.RetainBytes
	cfg.ImagesMax = 1
	cfg.SpaceMargin = spaceMargin
	cfg.Logger = n.logger()
	cfg.QuietTicks = n.Cluster.Plan.QuietTicks
	cfg.TrustClock = !n.Virtual()
	p.judge(&cfg)
	n.Cluster.hooks.Configure(p, &cfg)
	host, err := multiraft.New(cfg)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.stop = cancel
	p.Host = host
	host.SideloadUnaligned(n.Cluster.Plan.Unaligned && n.ID%3 != 0)
	n.Cluster.Say("chunkserver %d serves", n.ID)
	n.Cluster.Spawn(p, taskOrders, p.obey)
	if n.Cluster.Pair != nil {
		n.Cluster.Spawn(p, "heartbeats", p.sendHeartbeats)
	}
	return host.Run(ctx)
}

// logger returns the logger of the host, or nil if the run has no log.
func (n *Node) logger() *zap.Logger {
	if n.Cluster.logf == nil {
		return nil
	}
	text := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{MessageKey: "M", SkipLineEnding: true})
	return zap.New(zapcore.NewCore(text, n, zapcore.InfoLevel))
}

// Write implements zapcore.WriteSyncer, and so does Sync.
func (n *Node) Write(p []byte) (int, error) {
	n.Cluster.Say("chunkserver %d: %s", n.ID, p)
	return len(p), nil
}

// Sync does nothing.
func (n *Node) Sync() error { return nil }

// Crash ends the process as a power cut does: a part of the unsynced writes is lost.
func (p *Process) Crash() {
	if p.dead {
		return
	}
	n := p.Node
	n.Cluster.hooks.Crashing(p)
	p.dead = true
	if !n.Cluster.over {
		n.Cluster.Stats.Crashes++
	}
	n.Cluster.Note(uint64(n.ID), n.starts)
	n.Cluster.Say("chunkserver %d crashes", n.ID)
	n.Mem = n.Mem.Crash(n.Rand)
	n.Index = n.Index.CrashClone(pebblevfs.CrashCloneCfg{})
	n.Cluster.hooks.Crashed(n)
	n.Process = nil
	if !n.Cluster.over {
		n.Cluster.After(restartMin+time.Duration(n.Rand.Int64N(int64(restartMax-restartMin))), n.Start)
	}
	n.Cluster.dying = append(n.Cluster.dying, p)
}

// cut ends the process at an operation on the disk. A process that is still opening its disk goes on until its files are
// closed, but changes nothing any more.
func (p *Process) cut() vfstest.Fault {
	p.Crash()
	if p.Host != nil {
		loop.Kill()
	}
	return vfstest.Fault{Err: errCrashed}
}

// obey makes and removes the wanted peers. No other task gives orders to the host.
func (p *Process) obey() {
	if cl := p.Node.Cluster; cl.Pair != nil {
		cl.Park(func() bool { return !p.unconfirmed }, 0)
	}
	for {
		wanted := p.Node.Cluster.Meta.wanted
		p.Placed = p.Placed && p.obeyed == wanted
		if !p.Placed {
			p.Node.Cluster.Park(func() bool { return p.syncing == 0 }, 0)
			if p.Node.Cluster.Meta.place(p) {
				p.Placed = true
				p.obeyed = wanted
			}
		}
		p.Node.Cluster.Sleep(orderEvery)
	}
}

// orderEvery is how often orders that failed are repeated.
const orderEvery = 200 * time.Millisecond

// close closes the log and the store of a process, after its tasks have ended.
func (p *Process) close() {
	if p.stop != nil {
		p.stop()
	}
	if p.Log != nil {
		_ = p.Log.Close() // its files are those of a dead process
	}
	if p.Store != nil {
		_ = p.Store.Close()
	}
}

// changes reports whether an operation changes the disk.
func changes(k vfstest.OpKind) bool {
	switch k {
	case vfstest.OpCreate, vfstest.OpRemove, vfstest.OpRename, vfstest.OpMkdirAll, vfstest.OpWriteAt, vfstest.OpSync, vfstest.OpTruncate,
		vfstest.OpPreallocate, vfstest.OpPunchHole, vfstest.OpDirSync:
		return true
	}
	return false
}

// inject decides the fault of each disk operation.
func (p *Process) inject(op vfstest.Op) vfstest.Fault {
	n := p.Node
	cl := n.Cluster
	if p.dead {
		return vfstest.Fault{Err: errCrashed}
	}
	cl.Note(uint64(n.ID), uint64(op.Kind), uint64(op.Offset), uint64(op.Length))
	if p.CrashLate {
		return p.cut()
	}
	if changes(op.Kind) {
		cl.Stats.DiskChanges++
		if p.CrashIn > 0 {
			p.CrashIn--
			if p.CrashIn == 0 {
				if late := n.Rand.IntN(2) == 0; cl.opts.CrashAt == 0 && !late || cl.opts.CrashAt > 0 && !cl.opts.CrashLate {
					return p.cut()
				}
				p.CrashLate = true
			}
		}
	}
	p.delay(op)
	return cl.hooks.Fault(p, op)
}

// delay makes a disk slow: the syncs of its log and data file, and the reads of requests. Other tasks hold locks
// while they use the disk.
func (p *Process) delay(op vfstest.Op) {
	cl := p.Node.Cluster
	t := cl.Current()
	if t == nil || t.Dying() {
		return
	}
	logSync := op.Kind == vfstest.OpSync && strings.HasPrefix(op.Path, "log/") && p.Host != nil && t.Name() == taskHost
	switch {
	case logSync && cl.allSlow:
		if strings.HasSuffix(op.Path, ".spare") {
			cl.slowSpareSyncs++
		}
		cl.Sleep(p.Node.slowLogSync())
	case cl.Quiet:
	case logSync && p.Node.Slow > 0:
		cl.Sleep(1 + time.Duration(p.Node.Rand.Int64N(int64(p.Node.Slow))))
	case op.Kind == vfstest.OpSync && op.Path == BlocksFile && t.Name() == taskHost && p.Taking == 0 && p.Placed && p.Node.Rand.IntN(2) == 0:
		p.syncing++
		cl.Sleep(1 + time.Duration(p.Node.Rand.Int64N(int64(slowSync))))
		p.syncing--
	case cl.Plan.Scripted:
	case cl.Plan.Lags: // the cloner reads after each step, and has to outrun a replica that lags
	case op.Kind == vfstest.OpReadAt && p.drawSlowRead(t.Name()):
		cl.Sleep(1 + time.Duration(p.Node.Rand.Int64N(int64(slowRead))))
	}
}

// drawSlowRead decides at random whether a read of a task is slow.
func (p *Process) drawSlowRead(task string) bool {
	switch task {
	case taskRead:
		return p.Node.Rand.IntN(4) == 0
	case taskGather:
		return p.Node.Rand.IntN(64) == 0
	}
	return false
}

// slowRead and slowSync are the most that a read and a sync of the data file take.
const (
	slowRead = 2 * time.Second
	slowSync = 60 * time.Millisecond
)

// judgeMax is the longest time until a metaserver checks the directory of a chunkserver that starts.
const judgeMax = 5 * time.Second

// judge has a metaserver check the directory of a process after a while. Until then the chunkserver may be in doubt
// (raftnode/dircheck.go).
func (p *Process) judge(cfg *multiraft.Config) {
	cl := p.Node.Cluster
	n := p.Node
	if cl.Salvage.isLost(n.ID) { // no metaserver ever confirms it
		cfg.DirUnconfirmed = true
		return
	}
	if !cl.Plan.Copies && !cl.Plan.Salvage || cl.Older != n && cl.Dice.IntN(2) == 0 {
		return
	}
	cfg.DirUnconfirmed = true
	p.unconfirmed = true
	cl.After(cl.Within(judgeMax), func() {
		switch {
		case p.dead || cl.over || cl.Salvage.isLost(n.ID):
		case cl.Older == n && !cl.Pair.acceptStale(n):
			n.Lost = errors.New("sim: a metaserver refuses an older copy")
			p.Crash()
		default:
			p.unconfirmed = false
			p.Host.ConfirmDir()
		}
	})
}

// PeerName identifies a peer. Different copysets may use the same ids.
type PeerName struct {
	Copyset layout.CopysetID
	Peer    layout.PeerID
}

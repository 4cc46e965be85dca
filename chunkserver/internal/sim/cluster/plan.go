package cluster

import (
	"math/rand/v2"
	"time"
)

// DiskFault is a kind of fault that the disks of some chunkservers produce on their own. Damaged blocks are repaired
// from other replicas, so such a fault may affect two of three disks, or all. A block may then have no good copy, and
// only safety is checked.
type DiskFault uint8

// The disk faults.
const (
	Healthy DiskFault = iota
	// Flips: a bit of a write to the data file is inverted.
	Flips
	// Losses: a write to the data file is lost, Strays: it goes to another place.
	Losses
	Strays
	// ReadErrors: a read of the data file fails.
	ReadErrors
	// WriteErrors and SyncErrors: a write or a sync fails, once. The chunkserver does not use the disk after that.
	WriteErrors
	SyncErrors
	// LogFlips: a bit of a write to the log is inverted, once.
	LogFlips
	// IndexFlips: a bit of each of some files of the index is inverted while the chunkserver is down, once.
	IndexFlips
	diskFaults
)

// repairable reports whether the illness damages blocks, which other replicas can repair.
func (i DiskFault) repairable() bool {
	return i == Flips || i == Losses || i == Strays || i == ReadErrors
}

// Plan holds the choices that a seed makes at the start of a run.
type Plan struct {
	Nodes, Copysets, Clients int
	// Operations is the number of operations of each client.
	Operations int
	// Unaligned gives most large writes partial blocks, and lets most chunkservers sideload them.
	Unaligned bool
	// ThinkMax is the longest pause between two operations of a client.
	ThinkMax time.Duration
	// Replicas is the number of a copyset's founding peers.
	Replicas int
	// Settings of the chunkservers. Groups quiesce after QuietTicks idle ticks.
	CacheBytes, LeafCache int64
	DeferBelow            int
	CheckpointEvery       time.Duration
	TailEntries           uint64
	RetainBytes           int64
	QuietTicks            int
	// NemesisMax is the longest pause between two faults. Gentle: there are hardly any crashes.
	NemesisMax time.Duration
	Gentle     bool
	// Slow is the longest time that a sync of any log takes.
	Slow time.Duration
	// AllSlow, if not 0, is the time that each sync of a log takes while all disks are slow.
	AllSlow time.Duration
	// StaysFast, if not 0, is the chunkserver whose disk is the exception. Its elections have to wait for the others.
	StaysFast int
	// Ill is the fault of the disks of the first Sick chunkservers. Hopeless is set if it destroys data on all of them.
	// Tight makes disks full at times.
	Ill             DiskFault
	Sick            int
	Hopeless, Tight bool
	// ReadOutages: all reads of a data file fail for some seconds, at times. Its data stays intact.
	ReadOutages bool
	// Changes: the membership changes in every way. DisturbChanges: faults begin around the orders for changes.
	Changes, DisturbChanges bool
	// Sizes are those of the first chunkservers' disks, in bytes. The other disks are large.
	Sizes []int64
	// LogSpares is the number of spare segments that each raft log keeps on a full disk.
	LogSpares int
	// Moves: peers are replaced, if there is a chunkserver for that. Versions: replicas have versions of their own.
	Moves, Versions bool
	// Copies: a chunkserver's disk is copied and later restored, and chunkservers also start without a metaserver.
	Copies bool
	// Cuts: snapshots are taken and dropped, beside a ring of writes.
	Cuts bool
	// Clones: the snapshots are cloned.
	Clones bool
	// Lags: a replica with damaged blocks lags while clones are flattened and their bases deleted.
	Lags bool
	// Fills: a Supplier fills a volume that hosts use.
	Fills bool
	// Salvage: the only copyset loses its quorum and is salvaged. Chunkservers also start without a metaserver.
	Salvage bool
	// Damaged: a Damage alters blocks at rest.
	Damaged bool
	// PreviousRelease: all chunkservers confirm reads like the previous release. Upgrading: the second one does, until its first restart.
	PreviousRelease, Upgrading bool
	// CatchUps: followers are often absent while a Scatterer writes, and their raft snapshots are often interrupted.
	CatchUps bool
	// Aging: an Ager overwrites a volume that is defragmented. Ballast: another volume makes the disks 95 % full.
	Aging, Ballast bool
	// Virtual has a bit for each chunkserver whose machine is virtual; see Node.Virtual.
	Virtual uint16
	// Twins: the blocks that hosts write have equal checksums.
	Twins bool
	// Pair: the only copyset is in a pool with two replicas. Scripted: a script causes all its faults.
	Pair, Scripted bool
	// Restores: its metadata is restored. Reverts: also without the metaserver noticing. Resizes: its number of replicas changes.
	// Hasty: its learners are promoted however far behind they are.
	Restores, Reverts, Resizes, Hasty bool
	// Its replicas count as failed after DownAfter, and are replaced after ReplaceAfter.
	DownAfter, ReplaceAfter time.Duration
}

// NewPlan returns the plan of a seed.
func NewPlan(seed uint64) *Plan {
	r := random(seed, planStream, 0)
	p := &Plan{Nodes: 3, Copysets: 1 + r.IntN(2), Replicas: 3, Moves: true, ThinkMax: 60 * time.Millisecond, LogSpares: 1}
	if r.IntN(3) == 0 {
		p.Nodes = 4 + r.IntN(2)
	}
	p.Clients, p.Operations = 2+r.IntN(3), 12+r.IntN(18)
	p.NemesisMax = []time.Duration{300 * time.Millisecond, time.Second, 2 * time.Second}[r.IntN(3)]
	p.Gentle = r.IntN(3) == 0
	p.Slow = []time.Duration{0, 0, 60 * time.Millisecond}[r.IntN(3)]
	p.CacheBytes = []int64{-1, 64 << 10, 8 << 20}[r.IntN(3)]
	p.LeafCache = []int64{1, 1 << 20}[r.IntN(2)]
	p.DeferBelow = []int{-1, 0, 0}[r.IntN(3)]
	p.CheckpointEvery = []time.Duration{50 * time.Millisecond, 400 * time.Millisecond, 3 * time.Second}[r.IntN(3)]
	p.TailEntries = []uint64{1, 8, 256}[r.IntN(3)]
	if r.IntN(3) == 0 {
		p.Ill = DiskFault(r.IntN(int(diskFaults)))
	}
	p.QuietTicks = []int{8, 8, 12, 40}[r.IntN(4)] // none less than ElectionTicks
	if p.Ill != Healthy {
		p.Sick = 1
	}
	if n := r.IntN(6); n < 4 && p.Ill.repairable() {
		p.Sick = []int{2, 2, 2, p.Nodes}[n]
	}
	p.Hopeless = p.Sick == p.Nodes && p.Destroys()
	p.Tight = r.IntN(4) == 0
	// Damaged blocks that only the versions of one replica have cannot be repaired, and hold up images.
	p.Versions = r.IntN(3) == 0 && p.Ill == Healthy
	p.Copies = r.IntN(6) == 0 && p.Ill == Healthy
	release := random(seed, planStream, releaseDraw).IntN(8)
	p.PreviousRelease, p.Upgrading = release == 0, release == 1
	p.RetainBytes = []int64{0, 0, 0, 0, 512 << 10, 16 << 20}[r.IntN(6)] // most runs need their raft snapshots
	return p
}

// releaseDraw numbers the random source of the chunkservers' release.
const releaseDraw = 5

// twinsDraw numbers the random source of Plan.Twins.
const twinsDraw = 6

// DrawTwins gives half of the runs equal checksums. It spares those whose disks lose or misdirect writes, because only a
// checksum can reveal that. Likewise, only checksums keep a raft snapshot from omitting the blocks of Plan.Versions, which
// are not in the log.
func (p *Plan) DrawTwins(seed uint64) {
	p.Twins = random(seed, planStream, twinsDraw).IntN(2) == 0 && p.Ill != Losses && p.Ill != Strays && !p.Versions
}

// WithTwins makes a disk damage blocks with equal checksums, so that it needs repairs while other replicas lag.
func (p *Plan) WithTwins() {
	p.Cure()
	p.Twins = true
	p.Ill = Flips
	p.Sick = 1
	p.DeferBelow = -1
	p.Versions = false
	p.Operations = 2 * p.Operations
}

// Damages reports whether any disk is faulty, at least at times.
func (p *Plan) Damages() bool { return p.Ill != Healthy || p.ReadOutages }

// Destroys reports whether any disk destroys data. A read error does not.
func (p *Plan) Destroys() bool { return p.Ill != Healthy && p.Ill != ReadErrors }

// Cure makes all disks healthy, with enough free space.
func (p *Plan) Cure() {
	p.Ill = Healthy
	p.Sick = 0
	p.Hopeless = false
	p.Tight = false
	p.Copies = false
}

// WithCuts adds snapshots to the plan. They need several copysets, and a good copy of each block.
func (p *Plan) WithCuts() {
	p.Cuts = true
	p.Versions = false
	p.Copysets++
	p.Sick = min(p.Sick, 1)
	p.Hopeless = false
	if p.Ill == Healthy && !p.Copies && p.Operations%4 == 0 { // repairs meet versions often
		p.Ill = Flips
		p.Sick = 1
	}
}

// WithLags gives a run with clones a disk that damages blocks. Its replicas lag while they wait for repairs, and catch up from
// the log, because an image would replace what they have computed.
func (p *Plan) WithLags() {
	p.Cure()
	p.Lags = true
	p.Ill = Flips
	p.Sick = 1
	p.TailEntries = 256
	p.Nodes = 3
	// Each write reaches the disk, and the cloner has time for many steps between two faults.
	p.DeferBelow = -1
	p.Slow = 0
	p.NemesisMax = 3 * p.NemesisMax
	p.Copysets = 2
	p.Clients = 1
	p.Operations = 4 * p.Operations
	p.Moves = false
}

// WithFills adds fills to the plan. They need a good copy of each block.
func (p *Plan) WithFills() {
	p.Fills = true
	p.NemesisMax = 3 * p.NemesisMax // a fill has many steps
	p.Copysets = 1
	p.Clients = 1
	p.Versions = false
	p.Sick = min(p.Sick, 1)
	p.Hopeless = false
	if p.Ill == Healthy && !p.Copies && p.Operations%3 == 0 {
		p.Ill = Flips
		p.Sick = 1
	}
}

// WithSalvage adds a salvage to the plan. The clients are still busy at the time of the loss.
func (p *Plan) WithSalvage() {
	p.Salvage = true
	p.Copysets = 1
	p.Nodes = 4
	p.Operations = 2 * p.Operations
	p.Sick = min(p.Sick, 1)
	p.Hopeless = false
	p.Versions = false
	p.Copies = false
}

// Calm reduces the plan to a short run without faults.
func (p *Plan) Calm() {
	p.Cure()
	p.Nodes = 3
	p.Copysets = 1
	p.Clients = 2
	p.Operations = 12
	p.Slow = 0
	p.CheckpointEvery = 50 * time.Millisecond
	p.Moves = false
	p.Upgrading = false
}

// stream numbers the independent random sources of a seed.
type stream uint64

// The streams.
const (
	tasksStream stream = iota + 1 // the task that runs next
	diceStream
	networkStream
	planStream
	clientStream
	diskStream
)

// random returns the n-th random source of a stream.
func random(seed uint64, s stream, n uint64) *rand.Rand {
	return rand.New(rand.NewPCG(seed, uint64(s)<<32|n))
}

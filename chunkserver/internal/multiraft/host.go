package multiraft

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/checkpoint"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/groupcommit"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/peerlist"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Host runs the raft groups of one chunkserver.
type Host struct {
	cfg   Config
	log   *zap.Logger
	clock *sched.Clock
	peers *peerlist.List

	nodes       *raftnode.Workers
	appliers    []*apply.Applier
	writer      *groupcommit.Writer
	sidecar     *sideload.Sidecar
	checkpoints *checkpoint.Checkpointer[*Group]
	repairs     *apply.Repairer
	images      *raftsnap.Sender
	checks      *checker
	stopped     chan struct{} // closed when Run has stopped everything

	orders iolock.Mutex // serializes creations and removals; held across I/O
	groups atomic.Pointer[groupSet]

	received  atomic.Int64 // see Received
	receiving atomic.Int64
	failure   atomic.Pointer[error]

	space    diskspace.Disk
	shares   diskspace.Shares
	arriving atomic.Int64 // bytes of entries that Deliver has yet to pass to their nodes
	promised atomic.Int64 // bytes of incoming raft snapshots that have yet to arrive
	// rebuilding is the part of promised for replicas that have no content yet.
	rebuilding atomic.Int64
	kicked     atomic.Int64 // when a shortfall last asked for space to be reclaimed
	retained   atomic.Int64 // see RetainedBytes
}

// groupSet is an immutable set of the local peers. all is sorted by copyset.
type groupSet struct {
	byID map[layout.CopysetID]*Group
	all  []*Group
}

// New recovers the groups of the disk. Nothing runs before Run.
func New(cfg Config) (*Host, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	h := &Host{cfg: cfg, log: cfg.Logger, clock: sched.NewClock(cfg.Scheduler), stopped: make(chan struct{})}
	if h.log == nil {
		h.log = zap.NewNop()
	}
	h.nodes = raftnode.New(&h.cfg.Config, h.clock, h.now, h.stopped, cfg.Transport, h.log)
	for range cfg.Appliers {
		h.appliers = append(h.appliers, h.newApplier())
	}
	h.writer = h.newWriter()
	h.checkpoints = h.newCheckpointer()
	h.images = h.newSender()
	h.checks = newChecker(h.clock)
	h.repairs = apply.NewRepairer(cfg.Self, cfg.Transport, h.clock, h.stopped, h.contentEvent)
	h.groups.Store(&groupSet{})
	var err error
	if h.peers, err = peerlist.Open(cfg.FS, cfg.Dir); err != nil {
		return nil, err
	}
	h.sidecar = sideload.New(cfg.Store)
	if err := cfg.Log.Attach(h.sidecar, h.sidecar.Hold); err != nil {
		return nil, err
	}
	if err := h.recover(); err != nil {
		return nil, err
	}
	if _, reclaim, _ := h.space.Poll(h.now(), h.sampleSpace, cfg.SpaceMargin); reclaim { // before the first entry arrives
		h.checkpoints.Kick()
	}
	h.noteSpace(cfg.Self, h.spaceReport(cfg.Self, len(h.Partners())+1))
	return h, nil
}

// now is the host's monotonic clock; it is never 0.
func (h *Host) now() time.Duration {
	if h.cfg.Clock != nil {
		return h.cfg.Clock()
	}
	return h.clock.Now()
}

// event logs a state change.
func (h *Host) event(what string, g *Group, err error) {
	switch {
	case g != nil:
		g.node.Event(what, err)
	case err != nil:
		h.log.Warn(what, zap.Error(err))
	default:
		h.log.Info(what)
	}
}

// fail stops all groups because the disk can no longer be trusted.
func (h *Host) fail(err error) {
	if !h.failure.CompareAndSwap(nil, &err) {
		return
	}
	h.log.Error("disk failed", zap.Error(err))
	for _, g := range h.groups.Load().all {
		g.node.Fail(err)
	}
}

// Err returns the reason why the disk failed, or nil.
func (h *Host) Err() error {
	if e := h.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// Group returns the copyset's local peer, or nil.
func (h *Host) Group(id layout.CopysetID) *Group { return h.groups.Load().byID[id] }

// Groups returns all local peers. The caller must not modify the map.
func (h *Host) Groups() map[layout.CopysetID]*Group { return h.groups.Load().byID }

// setGroup sets a copyset's group, or removes it if g is nil. The caller holds orders.
func (h *Host) setGroup(id layout.CopysetID, g *Group) {
	s := &groupSet{byID: map[layout.CopysetID]*Group{id: g}}
	for _, other := range h.groups.Load().all {
		if other.id != id {
			s.byID[other.id] = other
			s.all = append(s.all, other)
		}
	}
	if g == nil {
		delete(s.byID, id)
	} else {
		at, _ := slices.BinarySearchFunc(s.all, id, func(o *Group, id layout.CopysetID) int { return cmp.Compare(o.id, id) })
		s.all = slices.Insert(s.all, at, g)
	}
	h.groups.Store(s)
}

// Deliver passes the host messages from another chunkserver. The host takes ownership of their contents.
func (h *Host) Deliver(from layout.ChunkserverID, msgs []Message) {
	groups := h.groups.Load()
	received := int64(0)
	var responses []Message
	for _, m := range msgs {
		if m.Copyset == 0 && m.Quiet != 0 {
			h.noteSpace(from, m.Space)
			h.receiveBeat(from, m.Quiet)
			continue
		}
		bytes := raftnode.Payload(m.Raft.GetEntries())
		received += bytes
		switch g := groups.byID[m.Copyset]; {
		case g == nil:
		case len(m.Raft.GetEntries()) == 0:
			g.node.Deliver(from, &m, &responses)
		default:
			h.arriving.Add(bytes)
			if g.fit(m.Raft) {
				g.node.Deliver(from, &m, &responses)
			}
			h.arriving.Add(-bytes)
		}
	}
	h.received.Add(received)
	if len(responses) > 0 {
		h.cfg.Transport.Send(from, responses)
	}
}

// Received returns the total size of the entries that leaders have sent here, in bytes.
func (h *Host) Received() int64 { return h.received.Load() }

// ConfirmDir notifies all peers that a metaserver has confirmed the directory as current.
func (h *Host) ConfirmDir() {
	for _, g := range h.groups.Load().all {
		g.node.ConfirmDir()
	}
}

// Unreachable reports that messages to a chunkserver were lost, so that leaders only probe it until it responds.
func (h *Host) Unreachable(cs layout.ChunkserverID) {
	for _, g := range h.groups.Load().all {
		g.node.Unreachable(cs)
	}
}

// Run serves until ctx is done. The package comment describes the stop order.
func (h *Host) Run(ctx context.Context) error {
	first := h.clock.NewTasks()
	second := h.clock.NewTasks()
	third := h.clock.NewTasks()
	h.nodes.Run(first)
	first.Run(h.runBeats)
	second.Run(h.writer.Run)
	for _, a := range h.appliers {
		second.Run(a.Run)
	}
	third.Run(h.checkpoints.Run)
	third.Run(h.repairs.Run)
	third.Run(h.checks.run)
	for range h.cfg.ImagesMax {
		third.Run(h.images.Run)
	}
	h.clock.Done(ctx)
	first.Stop()
	second.Stop()
	third.Stop()
	close(h.stopped)
	h.nodes.Close()
	for _, g := range h.groups.Load().all {
		g.node.End()
	}
	return nil
}

// SideloadUnaligned says whether large writes with partial blocks may be sideloaded. At first they are not.
func (h *Host) SideloadUnaligned(allowed bool) { h.sidecar.TakeUnaligned(allowed) }

// ExemptFromPace names the chunkservers for whose catch-up the hosts are not slowed.
func (h *Host) ExemptFromPace(ids []uint64) { h.nodes.ExemptFromPace(ids) }

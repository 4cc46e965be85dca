package multiraft

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/checkpoint"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

func (h *Host) newCheckpointer() *checkpoint.Checkpointer[*Group] {
	opts := checkpoint.Options{Every: h.cfg.CheckpointEvery, Bytes: h.cfg.CheckpointBytes, Seed: uint64(h.cfg.Self)}
	return checkpoint.New(h.clock, h.cfg.Store, opts,
		checkpoint.Hooks[*Group]{
			Peers:   func() []*Group { return h.groups.Load().all },
			Poll:    h.pollSpace,
			Failed:  h.fail,
			Stopped: func() bool { return h.Err() != nil },
			NoSpace: func(err error) {
				h.event("no space for a checkpoint", nil, err)
				h.releaseSpare(err)
			},
		})
}

// Dirty implements checkpoint.Peer.
func (g *Group) Dirty() bool {
	if g.node.Err() != nil {
		return false // its data may be lost
	}
	cs := g.content.Store()
	durable, _ := cs.Durable()
	return g.Applied() != durable || cs.Changed()
}

// LogBytes implements checkpoint.Peer.
func (g *Group) LogBytes() int64 { return g.logBytes.Load() }

// LogBytesAfter returns the size of the entries after index that are still in the log, in bytes. It is cheap.
func (g *Group) LogBytesAfter(index uint64) int64 {
	if g.log == nil { // it could not be recovered
		return 0
	}
	return g.log.BytesAfter(index)
}

// Freeze implements checkpoint.Peer.
func (g *Group) Freeze(done func(*blockstore.Frozen)) {
	g.logBytes.Store(0)
	g.content.Freeze(done)
}

// Truncate implements checkpoint.Peer. It keeps a tail of the log for lagging followers, and whatever else a member
// lacks (retention.go). When space is being reclaimed, it keeps only the shortest tail that the live voters allow. That
// truncation is synced immediately, because only then does the log free the blocks of its entries.
func (g *Group) Truncate(applied uint64, how checkpoint.TruncateOptions) {
	g.truncation.Lock()
	defer g.truncation.Unlock()
	if g.truncation.over {
		return
	}
	first, err := g.log.FirstIndex()
	if err != nil {
		return
	}
	applied = min(applied, g.node.RaftApplied()) // raft may read entries until it learns that they are applied
	g.log.Checkpointed(applied)
	how.Reclaim = how.Reclaim || g.host.space.Verdict() != diskspace.Open
	how.NoTail = g.host.space.OverwriteVerdict() != diskspace.Open
	var least uint64
	if how.NoTail { // a tail for a voter that needs a raft snapshot anyway would only pin the space
		least = first - 1
	}
	entries := g.host.cfg.TailEntries
	bytes := g.host.cfg.TailBytes
	g.truncation.upto = g.tail.Upto(applied, first, g.neededFrom(g.node.Report(), least), entries, bytes, how)
	posted := g.truncateLocked(!how.Reclaim, how.Reclaim)
	if !posted && how.Reclaim { // an earlier truncation may not be synced
		g.host.writer.Post(raftlog.Update{Copyset: g.id, MustSync: true}, nil)
	}
}

// truncateLocked truncates the log as far as the last checkpoint and the outgoing raft snapshots allow. With retain, it
// also keeps the entries that another member lacks. It returns false if there is nothing new to truncate.
func (g *Group) truncateLocked(retain, sync bool) bool {
	index := g.truncation.upto
	needed, lacking := g.neededLocked()
	retain = retain && lacking
	if retain {
		index = needed
	}
	g.log.Retain(retain)

	r := g.node.Report()
	match := r.Match
	if g.host.starvesReserved() {
		match = nil
	}
	index = g.images.Keep(index, g.host.now(), r.Commit, match)
	first, err := g.log.FirstIndex()
	if err != nil || index < first || index <= g.truncation.posted {
		return false
	}
	g.truncation.posted = index
	g.host.writer.Post(raftlog.Update{Copyset: g.id, TruncateTo: index, MustSync: sync}, nil)
	return true
}

// stopTruncation prevents further truncations of the log.
func (g *Group) stopTruncation() {
	g.truncation.Lock()
	defer g.truncation.Unlock()
	g.truncation.over = true
}

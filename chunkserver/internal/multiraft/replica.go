package multiraft

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/groupcommit"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// replica implements raftnode.Replica: the log and the data of a group.
type replica struct{ *Group }

// Append hands an update to the log writer.
func (g replica) Append(u raftlog.Update, done groupcommit.Completion) {
	if n := len(u.Entries); n > 0 {
		g.content.Preload(u.Entries, g.Leading())
		bytes := raftnode.Payload(u.Entries)
		g.logBytes.Add(bytes)
		g.tail.Add(u.Entries[n-1].GetIndex(), bytes)
	}
	g.host.writer.Post(u, done)
}

func (g replica) Apply(m *raftpb.Message) { g.content.Apply(m) }

func (g replica) Install(image *raftsnap.Arrival) { g.content.Install(image) }

func (g replica) Blocked() bool { return g.content.Blocked() != nil || g.content.ReadsBlocked() }

func (g replica) SpaceForMissed(cs layout.ChunkserverID) diskspace.Verdict {
	return g.host.shares.Missed(cs)
}

func (h *Host) newWriter() *groupcommit.Writer {
	return groupcommit.New(h.clock, h.cfg.Log, h.cfg.SegmentsMax, sideload.Min, groupcommit.Hooks{
		Failed:  func(err error) { h.fail(fmt.Errorf("multiraft: the raft log failed: %w", err)) },
		NoSpace: func() { h.checkpoints.Kick() },
		Pinning: func(ids []layout.CopysetID) { h.checkpoints.Force(ids) },
		Damaged: func(e *raftlog.CorruptError) { h.event("damaged log entry will be truncated", h.Group(e.Copyset), e) },
	})
}

func (h *Host) newApplier() *apply.Applier {
	return apply.New(h.clock, h.stopped, apply.Hooks{
		Changed: func() { h.checkpoints.NotifyChange() },
		NoSpace: func() { h.checkpoints.Kick() },
		Damaged: func(c *apply.Content, e *blockstore.ChecksumError) { h.repairs.Order(c, e) },
		Digest:  h.cfg.Digest,
		Event:   h.contentEvent,
	})
}

func (h *Host) contentEvent(what string, c *apply.Content, err error) {
	h.event(what, h.Group(c.ID()), err)
}

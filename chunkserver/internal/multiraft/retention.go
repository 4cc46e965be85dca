package multiraft

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/checkpoint"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// Every replica retains the entries that an absent or slow member lacks, because they cost far less to send than a raft
// snapshot. A checkpoint retains them at first, and each poll of the checkpointer decides which groups may continue.
//
//	log   |<- truncated ->|<------- retained ------->|<-- tail -->| checkpoint … last
//	             Node.NeededAfter             truncation.upto
//
// A group gives up by truncating. The log then lacks the member's next entry, so the decision needs no state of its own.

// RetainedBytes returns by how much retained entries have made the log longer than Config.SegmentsMax. That space is
// given back before hosts need it.
func (h *Host) RetainedBytes() int64 { return h.retained.Load() }

// neededLocked returns the index up to which all members have the log. lacking is set if the entries after it are all
// still in the log, and a checkpoint would have truncated some of them.
func (g *Group) neededLocked() (index uint64, lacking bool) {
	if g.host.cfg.RetainBytes == 0 || g.node.Err() != nil {
		return 0, false
	}
	index = g.node.NeededAfter()
	first, err := g.log.FirstIndex()
	return index, err == nil && index+1 >= first && index < g.truncation.upto
}

// resumeRetention protects the log of a recovered group from compaction. applied is the index of its checkpoint.
func (g *Group) resumeRetention(applied uint64) {
	g.truncation.Lock()
	defer g.truncation.Unlock()
	g.log.Checkpointed(applied)
	g.truncation.upto = g.tail.Index(applied, g.host.cfg.TailEntries, g.host.cfg.TailBytes)
	_, lacking := g.neededLocked()
	g.log.Retain(lacking)
}

// reviewRetention truncates the retained entries that are no longer needed, or that the disk cannot afford. It returns
// true if some remain.
func (h *Host) reviewRetention(u blockstore.Usage) bool {
	if h.cfg.RetainBytes == 0 {
		return false
	}
	var all []checkpoint.Backlog[*Group]
	for _, g := range h.groups.Load().all {
		if b, ok := g.backlog(); ok {
			all = append(all, b)
		}
	}

	free := u.Free - u.Reserve - h.space.Owed() - 2*h.cfg.SpaceMargin // from there on, leaders limit growth
	if h.space.Verdict() != diskspace.Open {
		free = 0
	}
	retain, giveUp := checkpoint.Affordable(all, h.cfg.RetainBytes, free)
	for _, b := range giveUp {
		b.Peer.giveUpBacklog()
	}

	span := int64(0)
	for _, b := range retain {
		span = max(span, b.Span)
	}
	h.retained.Store(max(0, span-int64(h.cfg.SegmentsMax)*int64(h.cfg.Log.BatchBytes())))
	return len(retain) > 0
}

// backlog truncates the retained entries that all members have by now, and describes the rest if there are any.
func (g *Group) backlog() (b checkpoint.Backlog[*Group], ok bool) {
	g.truncation.Lock()
	defer g.truncation.Unlock()
	if g.truncation.over || g.log == nil {
		return b, false
	}
	needed, lacking := g.neededLocked()
	if g.truncation.upto > g.truncation.posted {
		g.truncateLocked(true, !lacking) // no further append may come to sync the last one
	}
	if !lacking {
		return b, false
	}

	last, _ := g.logEnd()
	b = checkpoint.Backlog[*Group]{Peer: g, Entries: int64(last - min(last, needed)), Bytes: g.log.BytesAfter(needed), Span: g.log.Span()}
	b.Alternative = snapSource{g}.Size() + g.host.cfg.TailBytes // after a restart, Bytes may include a tail that all members have
	return b, true
}

// giveUpBacklog truncates the retained entries. The member that lacks them gets a raft snapshot.
func (g *Group) giveUpBacklog() {
	g.truncation.Lock()
	defer g.truncation.Unlock()
	if g.truncation.over {
		return
	}
	needed, _ := g.neededLocked()
	if g.truncateLocked(false, true) && g.truncation.posted > needed { // an outgoing raft snapshot may keep them
		g.node.Event("log is no longer retained for a lagging replica, which will get a raft snapshot", nil)
	}
}

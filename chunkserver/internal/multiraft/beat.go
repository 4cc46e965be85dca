package multiraft

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Processes exchange beats in place of the raft heartbeats of their quiesced groups (package quiesce). A beat also
// reports the free space of a disk that is nearly full (package diskspace).

// runBeats sends this process's beats and detects missing beats from others, until ctx is done.
func (h *Host) runBeats(ctx context.Context) {
	var all []layout.ChunkserverID
	list := func() []layout.ChunkserverID {
		all = append(h.Partners(), h.cfg.Self) // the leaders here get a share of the disk like any others
		return all
	}
	send := func(cs layout.ChunkserverID, in quiesce.Incarnation) {
		space := h.spaceReport(cs, len(all))
		switch {
		case cs == h.cfg.Self:
			h.noteSpace(cs, space)
			h.shares.Expire(h.now())
		case h.cfg.Link != nil && h.cfg.Link(cs) == linkquality.Down: // a beat might pass, and keep a useless leader in place
		default:
			h.cfg.Transport.Send(cs, []Message{{Quiet: in, Space: space}})
		}
	}
	h.nodes.Liveness().Run(ctx, h.clock, time.Duration(h.cfg.HeartbeatTicks)*h.cfg.Tick, list, send, h.Rouse)
}

// Partners lists the chunkservers that share copysets with this one.
func (h *Host) Partners() []layout.ChunkserverID {
	seen := map[layout.ChunkserverID]bool{}
	for _, g := range h.groups.Load().all {
		for _, cs := range g.Members().Chunkservers {
			seen[cs] = true
		}
	}
	delete(seen, h.cfg.Self)
	return slices.Sorted(maps.Keys(seen))
}

// receiveBeat handles a beat from another process.
func (h *Host) receiveBeat(from layout.ChunkserverID, in quiesce.Incarnation) {
	if h.nodes.Liveness().Heard(from, in) {
		h.Rouse(from)
	}
}

// Rouse wakes the groups that depend on a chunkserver whose process was replaced or lost, or whose link has become bad.
func (h *Host) Rouse(cs layout.ChunkserverID) {
	for _, g := range h.groups.Load().all {
		g.node.Rouse(cs)
	}
}

// Quiet returns the number of quiesced peers.
func (h *Host) Quiet() (n int) {
	for _, g := range h.groups.Load().all {
		if g.node.Quiet() {
			n++
		}
	}
	return n
}

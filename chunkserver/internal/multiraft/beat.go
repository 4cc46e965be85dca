package multiraft

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/quiesce"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Beats are the signs of life that processes send each other in the place of the heartbeats of quiet groups (package
// quiet).

// runPulse sends this process's beats, and notices when those of others are missing. It serves until ctx ends.
func (h *Host) runPulse(ctx context.Context) {
	send := func(cs layout.ChunkserverID, in quiesce.Incarnation) {
		h.cfg.Transport.Send(cs, []Message{{Quiet: in}})
	}
	h.nodes.Pulse().Run(ctx, h.clock, time.Duration(h.cfg.HeartbeatTicks)*h.cfg.Tick, h.neighbours, send, h.rouse)
}

// neighbours lists the chunkservers that share copysets with this one.
func (h *Host) neighbours() []layout.ChunkserverID {
	seen := map[layout.ChunkserverID]bool{}
	for _, g := range h.groups.Load().all {
		for _, cs := range g.Members().Chunkservers {
			seen[cs] = true
		}
	}
	delete(seen, h.cfg.Self)
	return slices.Sorted(maps.Keys(seen))
}

// beaten takes a beat of another process.
func (h *Host) beaten(from layout.ChunkserverID, in quiesce.Incarnation) {
	if h.nodes.Pulse().Heard(from, in) {
		h.rouse(from)
	}
}

// rouse tells the groups that are quiet, or led there, that a chunkserver's process has been replaced or lost.
func (h *Host) rouse(cs layout.ChunkserverID) {
	for _, g := range h.groups.Load().all {
		g.node.Rouse(cs)
	}
}

// Quiet returns how many peers are quiet.
func (h *Host) Quiet() (n int) {
	for _, g := range h.groups.Load().all {
		if g.node.Quiet() {
			n++
		}
	}
	return n
}

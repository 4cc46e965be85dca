package clusterview

import (
	"cmp"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// planned is the planned work, with what is needed to describe its progress.
type planned struct {
	maintenance.State
	work *maintenance.Controller
	etcd *etcdmembers.Controller
}

// WithMaintenance adds the planned work to the view, and returns it. Both arguments may be nil.
func (p *View) WithMaintenance(work *maintenance.Controller, etcd *etcdmembers.Controller) *View {
	p.planned = planned{work.State(), work, etcd}
	return p
}

// Planned returns the planned work.
func (p *View) Planned() maintenance.State { return p.planned.State }

// addPlanned adds a machine's maintenance and drain to its message.
func (p *View) addPlanned(m *metav1.Machine) {
	if w := p.planned.Maintenance[m.GetId()]; w != nil {
		pending := slices.Concat(p.pendingLeaders(m), p.pendingTakeovers(m), p.pendingRoles(m))
		m.Maintenance = &metav1.Maintenance{SinceUnixMs: w.SinceUnixMs, UntilUnixMs: w.End().UnixMilli(), Pending: pending, Ready: len(pending) == 0}
	}
	if d := p.planned.Drains[m.GetId()]; d != nil {
		m.Drain = p.drain(m)
		m.Drain.SinceUnixMs = d.SinceUnixMs
	}
}

// pendingLeaders describes the raft leaders on a machine that another replica could take over.
func (p *View) pendingLeaders(m *metav1.Machine) []string {
	// After a failover, a chunkserver that has not reported yet may have a leader or its successor.
	unheard := slices.ContainsFunc(p.Cluster.Chunkservers, func(c topology.Chunkserver) bool { return !c.Heard })
	if unheard && p.Cluster.Age < p.grace && len(m.GetDisks()) > 0 {
		return []string{"raft leaders"}
	}
	here := map[layout.ChunkserverID]bool{}
	for _, d := range m.GetDisks() {
		c := p.Servers[layout.ChunkserverID(d.GetChunkserver())]
		here[c.ID] = c.Up
	}
	n := 0
	for _, c := range p.Cluster.Copysets {
		// A copyset without a leader is in the middle of a transfer, which may yet fail.
		moving := c.Leader == nil && c.Leaderless <= Electing && slices.ContainsFunc(c.Record.Peers, func(v placement.Peer) bool { return here[v.Chunkserver] })
		if (moving || c.Leader != nil && here[c.LeaderOn]) && c.HasSuccessor(p.Cluster.Placement) {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%d raft %s", n, one(n, "leader", "leaders"))}
}

// pendingRoles describes the roles that a machine is about to hand over.
func (p *View) pendingRoles(m *metav1.Machine) (out []string) {
	active := slices.ContainsFunc(m.GetKnownDaemons(), (*metav1.MachineDaemon).GetActive)
	if active && p.planned.work.StepsDown() {
		out = append(out, "the active metaserver")
	}
	if p.planned.etcd.HandsOver(m.GetId()) {
		out = append(out, "the etcd leader")
	}
	return out
}

// drain returns the progress of a machine's drain.
func (p *View) drain(m *metav1.Machine) *metav1.MachineDrain {
	out := &metav1.MachineDrain{}
	for _, d := range m.GetDisks() {
		c := p.Servers[layout.ChunkserverID(d.GetChunkserver())]
		id := topology.TaskID{Kind: topology.TaskDrain, Chunkserver: c.ID}
		x := p.Transfer(id)
		out.DoneBytes = out.GetDoneBytes() + x.GetDoneBytes()
		out.TotalBytes = out.GetTotalBytes() + x.GetTotalBytes()
		out.BytesPerSecond = out.GetBytesPerSecond() + x.GetBytesPerSecond()
		out.ReplicasLeft = out.GetReplicasLeft() + uint32(c.Copysets)
		switch vs := p.work()[id].violations; {
		case !c.Draining:
			out.Pending = append(out.Pending, fmt.Sprintf("chunkserver %d", c.ID))
			out.Error = fmt.Sprintf("chunkserver %d is not being drained: run ashlar machine drain %s again", c.ID, names.Shell(m.GetName()))
		case len(vs) > 0 && !Proceeds(vs):
			out.Error = cmp.Or(out.GetError(), Obstacle(MostUrgent(vs)))
		case c.Copysets == 0 && (!p.Removable(c) || c.FormerCopysets > 0):
			out.Pending = append(out.Pending, fmt.Sprintf("former replicas on chunkserver %d", c.ID))
		}
	}
	if n := int(out.GetReplicasLeft()); n > 0 {
		out.Pending = append(out.Pending, fmt.Sprintf("%d %s", n, one(n, "replica", "replicas")))
	}
	if rate := out.GetBytesPerSecond(); rate > 0 {
		out.SecondsLeft = (out.GetTotalBytes() - out.GetDoneBytes() + rate - 1) / rate
	}
	if p.planned.etcd.Moves(m.GetId()) {
		out.Pending = append(out.Pending, "the etcd member")
	}
	out.Pending = append(out.Pending, p.pendingRoles(m)...)
	out.Done = len(out.GetPending()) == 0
	return out
}

// Shutdown returns the state of the shutdown, or nil if there is none.
func (p *View) Shutdown() *metav1.Shutdown {
	s := p.planned.Shutdown
	if s == nil {
		return nil
	}
	progress := p.planned.work.Progress(s)
	return &metav1.Shutdown{Phase: s.Phase, SinceUnixMs: s.SinceUnixMs, UntilUnixMs: s.End().UnixMilli(), Pending: progress.Pending, ByHand: progress.ByHand}
}

package clusterview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// backlog is the remaining work of a task.
type backlog struct {
	violations []placement.Violation
	bytes      uint64
	// moves is the number of running copies that repair no violation.
	moves int
}

// backlogs returns the remaining work of each task.
func (p *View) backlogs() map[topology.TaskID]backlog {
	out := map[topology.TaskID]backlog{}
	if p.young {
		return out
	}

	for _, v := range p.violations() {
		id, ok := topology.TaskOf(p.Cluster.Placement, v)
		if !ok {
			continue
		}
		b := out[id]
		c := p.copysets[v.Copyset]
		b.violations = append(b.violations, v)
		switch {
		case v.Rule == placement.RuleSurplus:
		case v.Running:
			b.bytes += c.Bytes - min(c.Copied, c.Bytes)
		default:
			b.bytes += c.Bytes
		}
		out[id] = b
	}
	for id, b := range out { // a replica that cannot be rebuilt, as during a restart with no spare disk, starts no task
		if _, started := p.Cluster.Progress[id]; id.Kind == topology.TaskRebuild && !started && !Proceeds(b.violations) {
			delete(out, id)
		}
	}
	p.addOutdated(out)
	for pool, r := range placement.Rebalancing(p.Cluster.Placement) {
		if id := (topology.TaskID{Kind: topology.TaskRebalance, Pool: pool}); r.Pending {
			out[id] = backlog{out[id].violations, out[id].bytes + r.Bytes, r.Moves}
		}
	}
	return out
}

// addOutdated adds the voters that need a raft snapshot to the rebuilds of their pools.
func (p *View) addOutdated(work map[topology.TaskID]backlog) {
	for _, c := range p.Cluster.Copysets {
		id := topology.TaskID{Kind: topology.TaskRebuild, Pool: c.Record.Pool}
		for _, m := range c.Outdated() {
			b := work[id]
			b.moves++
			b.bytes += c.Bytes
			if c.Leader.SnapshotPeer == m.ID {
				b.bytes -= min(c.Leader.SnapshotDone, c.Bytes)
			}
			work[id] = b
		}
	}
}

// Proceeds reports whether any of the violations is being repaired, or only waits for its turn.
func Proceeds(vs []placement.Violation) bool {
	return slices.ContainsFunc(vs, func(v placement.Violation) bool { return v.Blocker == placement.Unblocked })
}

// transfers returns the tasks that copy many replicas.
func (p *View) transfers() (out []*metav1.Task) {
	work := p.work()
	for _, id := range slices.SortedFunc(maps.Keys(work), func(a, b topology.TaskID) int {
		return cmp.Or(slices.Index(topology.TaskKinds, a.Kind)-slices.Index(topology.TaskKinds, b.Kind), cmp.Compare(a.Pool, b.Pool), cmp.Compare(a.Chunkserver, b.Chunkserver))
	}) {
		b, x := work[id], p.Transfer(id)
		t := &metav1.Task{Kind: id.Kind, Subject: "pool " + id.Pool, Done: x.GetDoneBytes(), Total: x.GetTotalBytes(), Transfer: x}
		if progress, ok := p.Cluster.Progress[id]; ok {
			t.StartedUnixMs = progress.Started.UnixMilli()
		}
		if id.Kind == topology.TaskDrain {
			describeDrain(t, p.Servers[id.Chunkserver])
		}
		if c, ok := p.FirstStalled(b.violations); ok {
			t.Error = fmt.Sprintf("copyset %d: %s", c.Record.ID, Stall(c))
			x.SecondsLeft = 0
		}
		if len(b.violations) > 0 && b.moves == 0 && !Proceeds(b.violations) {
			t.Error = Obstacle(MostUrgent(b.violations))
			x.BytesPerSecond = 0
			x.SecondsLeft = 0
		}
		out = append(out, t)
	}
	for _, c := range p.Cluster.Chunkservers { // until the term knows what is left
		if _, listed := work[topology.TaskID{Kind: topology.TaskDrain, Chunkserver: c.ID}]; c.Draining && c.Copysets > 0 && !listed {
			t := &metav1.Task{Kind: topology.TaskDrain, Transfer: &metav1.Transfer{ReplicasLeft: uint32(c.Copysets)}}
			describeDrain(t, c)
			out = append(out, t)
		}
	}
	return out
}

// describeDrain fills in the fields of a drain's task that count copysets.
func describeDrain(t *metav1.Task, c topology.Chunkserver) {
	total := max(c.DrainCopysets, c.Copysets)
	t.Subject = fmt.Sprintf("chunkserver %d", c.ID)
	t.Chunkserver = uint64(c.ID)
	t.Done = uint64(total - c.Copysets)
	t.Total = uint64(total)
	t.StartedUnixMs = c.DrainUnixMs
}

// Transfer returns the progress of a task.
func (p *View) Transfer(id topology.TaskID) *metav1.Transfer {
	b := p.work()[id]
	progress := p.Cluster.Progress[id]
	x := &metav1.Transfer{
		DoneBytes: progress.Done, TotalBytes: progress.Done + b.bytes, BytesPerSecond: progress.Rate, ReplicasLeft: uint32(len(b.violations) + b.moves),
	}
	if progress.Rate > 0 {
		x.SecondsLeft = (b.bytes + progress.Rate - 1) / progress.Rate
	}
	return x
}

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
	// estimated is how many of the moves of a catch-up have an estimated size. stall describes one that has stalled.
	estimated int
	stall     string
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
	p.addCatchUps(out)
	for pool, r := range placement.Rebalancing(p.Cluster.Placement) {
		if id := (topology.TaskID{Kind: topology.TaskRebalance, Pool: pool}); r.Pending {
			out[id] = backlog{violations: out[id].violations, bytes: out[id].bytes + r.Bytes, moves: r.Moves}
		}
	}
	return out
}

// addCatchUps adds the voters that are catching up.
func (p *View) addCatchUps(work map[topology.TaskID]backlog) {
	for _, c := range p.Cluster.Copysets {
		id := catchUpTask(c)
		for _, u := range c.CatchUps {
			b := work[id]
			b.moves++
			b.bytes += p.Cluster.Progress[id].Left(u)
			if u.Estimated {
				b.estimated++
			}
			b.stall = cmp.Or(b.stall, catchUpStall(c, u))
			work[id] = b
		}
	}
}

// catchUpTask returns the task to which the catch-ups of a copyset belong.
func catchUpTask(c topology.Copyset) topology.TaskID {
	return topology.TaskID{Kind: topology.TaskCatchUp, Pool: c.Record.Pool}
}

// CatchUpSeconds returns the time until the catch-ups of all pools have ended, or 0 if it is not known.
func (p *View) CatchUpSeconds() (longest uint64) {
	for id := range p.work() {
		if id.Kind != topology.TaskCatchUp {
			continue
		}
		left := p.Transfer(id).GetSecondsLeft()
		if left == 0 {
			return 0
		}
		longest = max(longest, left)
	}
	return longest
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
		t := &metav1.Task{Kind: id.Kind, Subject: "pool " + id.Pool, Done: x.GetDoneBytes(), Total: x.GetTotalBytes(), Transfer: x, Error: b.stall}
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
		ReplicasEstimated: uint32(b.estimated),
	}
	if progress.Rate > progress.Growth && b.stall == "" {
		gain := progress.Rate - progress.Growth
		x.SecondsLeft = (b.bytes + gain - 1) / gain
	}
	return x
}

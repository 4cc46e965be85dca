package health

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ascending returns the ids in all lists, sorted and without duplicates.
func ascending(lists ...[]layout.ChunkserverID) []layout.ChunkserverID {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

func joinIDs(ids []layout.ChunkserverID, separator string) string {
	var all []string
	for _, id := range ids {
		all = append(all, id.String())
	}
	return strings.Join(all, separator)
}

// chunkserverList formats ids as "chunkserver 1" or "chunkservers 1, 2".
func chunkserverList(ids []layout.ChunkserverID) string {
	return one(len(ids), "chunkserver ", "chunkservers ") + joinIDs(ids, ", ")
}

// salvageCommand returns the command that prints the plan for lost chunkservers.
func salvageCommand(lost ...[]layout.ChunkserverID) action.Text {
	if ids := ascending(lost...); len(ids) > 0 {
		return action.SalvagePlanLost.With(joinIDs(ids, ","))
	}
	return action.SalvagePlan
}

// removeCommands returns the commands that start the removal of disks, even if copysets without a quorum keep it from finishing.
func removeCommands(ids []layout.ChunkserverID) action.Text {
	var all []action.Text
	for _, id := range ids {
		all = append(all, action.DiskRemoveAnyway.With(id))
	}
	return action.Join(all, "; ")
}

// bringBack says how chunkservers that do not work can return with their data.
func (p *cluster) bringBack(ids []layout.ChunkserverID) action.Remedy {
	var out action.Remedy
	var replaced, down []layout.ChunkserverID
	for _, id := range ids {
		switch s := p.Servers[id]; {
		case s.Successor != 0:
			replaced = append(replaced, id)
		case p.absenceKnown(s):
			out = append(out, action.Format("%s.", p.restart(id)))
		case s.Up:
			out = append(out, action.Format("%s.", p.remountClause(s).Capital()))
		default:
			down = append(down, id)
		}
	}
	if n := len(replaced); n > 0 {
		out = append(out, action.Format("Mount the original %s again, and restart %s.", p.disksOn(replaced...),
			one(n, "the daemon that runs in its place", "the daemons that run in their place")))
	}
	return append(out, p.startAll(down)...)
}

// bringBackOr is the remedy for chunkservers whose replicas are needed. giveUp ends the sentence about their loss.
func (p *cluster) bringBackOr(ids []layout.ChunkserverID, giveUp action.Text) action.Remedy {
	if up := slices.DeleteFunc(slices.Clone(ids), func(id layout.ChunkserverID) bool { return !p.Servers[id].Up }); len(up) > 0 {
		stop := action.Words("stop " + p.disksOn(up...))
		for _, id := range up {
			if d, _ := p.managed(p.Servers[id]); d.dir != "" {
				stop = action.Format("%s (on %s: %s)", stop, d.machine, action.DiskRemoveForce.With(d.dir).On(d.machine))
			}
		}
		giveUp = action.Format("%s and %s", stop, giveUp)
	}
	return append(p.bringBack(ids), action.Format("If %s permanently lost, %s", one(len(ids), "that disk is", "those disks are"), giveUp.If(action.Lost)))
}

// bringBackOrSalvage is the remedy for chunkservers whose data is needed. named are given up in any case.
func (p *cluster) bringBackOrSalvage(ids, named []layout.ChunkserverID) action.Remedy {
	if remedy := p.beforeSalvage(ids); !remedy.Empty() {
		return remedy
	}
	return p.bringBackOr(ids, action.Format("see what a salvage can recover: %s", salvageCommand(ids, named)))
}

// salvageWaits returns why the salvage of a copyset needs an administrator, or nothing if it proceeds by itself. o is its
// order, or nil. named are the chunkservers that a command has to name besides.
func (p *cluster) salvageWaits(l *placement.Loss, c topology.Copyset, r *placement.Remains, o *placement.SalvageOrder, named []layout.ChunkserverID) action.Remedy {
	needs := func(ids ...layout.ChunkserverID) action.Remedy {
		steps := p.bringBackOrSalvage(ids, named)
		steps[0] = action.Format("The salvage is waiting for %s. %s", p.disksOn(ids...), steps[0])
		return steps
	}
	failing := func(on layout.ChunkserverID, rep *placement.ReplicaReport) action.Remedy {
		if rep.OutOfSpace {
			return p.freeSpace([]layout.ChunkserverID{on})
		}
		return action.Remedy{
			action.Format("The last replica of some data, on %s, does not work: %s. Fix that and restart the disk's daemon, or reboot its machine.",
				p.disksOn(on), apistate.ShortCause(rep.Error)),
			action.Format("Otherwise drain it (%s), stop it when no other replicas are left, and give up this one: %s",
				action.DiskRemoveAnyway.With(on), salvageCommand(named, []layout.ChunkserverID{on})).If(action.Otherwise),
		}
	}
	switch {
	case r.Undecided:
		return p.divergedRemedy(c, named)
	case c.Salvaged(p.Cluster.Placement, o):
	case o != nil && !l.Superseded(c.CopysetState, r, o):
		if s := p.Servers[o.Chunkserver]; !s.Up || s.DiskError != "" {
			return needs(o.Chunkserver)
		}
		if rep := c.Reports[o.Chunkserver]; rep != nil && rep.Error != "" && len(r.Survivors) == 0 {
			return failing(o.Chunkserver, rep)
		}
	case len(r.Absent) > 0:
		return needs(r.Absent...)
	case len(r.Survivors) == 0 && len(r.Failed) > 0:
		return failing(r.Failed[0].Chunkserver, r.Failed[0].ReplicaReport)
	case r.Nothing() && l.Destination(p.Cluster.Placement, c.Record.Pool, nil) == 0:
		return action.Remedy{action.Format("No disk can take the salvaged data. Add a disk to pool %q.", c.Record.Pool)}
	}
	return nil
}

// retryingSalvage is the remedy for a salvage whose last step has failed. Its task has the error.
var retryingSalvage = action.Remedy{action.Format("A step has failed, and the cluster keeps retrying. Read its error (%s).", action.Tasks)}

// salvageStuck returns why the salvage in progress needs an administrator, or nothing if it does not.
func (p *cluster) salvageStuck() action.Remedy {
	v := &p.Cluster.Salvage
	if p.young {
		return nil
	}
	for _, id := range v.Run.Copysets {
		c, ok := p.copysets[id]
		if !ok {
			continue
		}
		r := v.Remains(p.Cluster.Placement, c.CopysetState)
		o := v.Orders[id]
		if why := p.salvageWaits(&v.Loss, c, &r, o, nil); !why.Empty() {
			return why
		}
		if r.Nothing() && !slices.Contains(v.Run.Empty, id) && (o == nil || v.Superseded(c.CopysetState, &r, o)) {
			return action.Remedy{action.Format("Some data has lost its last replica. See what it means to continue without it: %s", salvageCommand())}
		}
	}
	if v.Failure != "" {
		return retryingSalvage
	}
	return nil
}

// Tasks builds the response to ListTasks.
func Tasks(v *clusterview.View, scrubs map[layout.ChunkserverID]*metav1.Scrubbing) *metav1.ListTasksReply {
	return &metav1.ListTasksReply{Tasks: newCluster(v).withSalvage(v.Tasks(scrubs))}
}

// withSalvage adds the salvage in progress to the tasks, and corrects the drains that copysets without a quorum block.
func (p *cluster) withSalvage(tasks []*metav1.Task) []*metav1.Task {
	q := p.lostQuorum()
	for _, t := range tasks {
		if t.GetKind() == topology.TaskDrain && slices.Contains(q.members, layout.ChunkserverID(t.GetChunkserver())) {
			t.Error = "Some of its copysets have no quorum. " + q.remedy.Plain()
		}
	}
	run := p.Cluster.Salvage.Run
	if run == nil {
		return tasks
	}
	trouble := p.salvageStuck().Plain()
	if trouble == retryingSalvage.Plain() {
		trouble = p.Cluster.Salvage.Failure
	}
	return slices.Insert(tasks, 0, &metav1.Task{
		Kind: "salvage", Subject: "copysets without a quorum", Done: uint64(run.Total - len(run.Copysets)), Total: uint64(run.Total),
		StartedUnixMs: run.StartedUnixMs, Error: trouble,
	})
}

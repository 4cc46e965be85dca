package clusterview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// salvageReport decodes the part of a report that a salvage needs.
func salvageReport(c *metav1.CopysetReport) placement.SalvageReport {
	return placement.SalvageReport{
		LastTerm: c.GetLastTerm(), LastIndex: c.GetLastIndex(), Salvage: c.GetSalvage(), Closed: c.GetClosed(),
		Leaderless: time.Duration(min(c.GetLeaderlessMs(), 1<<42)) * time.Millisecond, LeaderlessLonger: c.GetLeaderlessLonger(),
	}
}

// LostReport decodes the part of a heartbeat about lost chunkservers.
func LostReport(r *metav1.ChunkserverHeartbeatRequest) topology.LostReport {
	out := topology.LostReport{Known: int(r.GetLostKnown()), Sum: r.GetLostSum()}
	for _, id := range first(r.GetLost(), layout.ChunkserversMax) {
		out.Unlisted = append(out.Unlisted, layout.ChunkserverID(id))
	}
	return out
}

// SalvageOrder converts an order to its API message.
func SalvageOrder(o placement.SalvageOrder) *metav1.Order {
	return &metav1.Order{Copyset: uint64(o.Copyset), Do: &metav1.Order_Salvage{Salvage: &metav1.SalvageCopyset{
		Number: o.Number, Peer: uint64(o.Peer), ConfVersion: o.Term, Term: o.Term, Empty: o.Empty,
	}}}
}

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
func salvageCommand(lost ...[]layout.ChunkserverID) string {
	if ids := ascending(lost...); len(ids) > 0 {
		return "ashlar cluster salvage --lost " + joinIDs(ids, ",")
	}
	return "ashlar cluster salvage"
}

// drainCommands returns the commands that drain chunkservers.
func drainCommands(ids []layout.ChunkserverID) string {
	return "ashlar chunkserver drain " + joinIDs(ids, "; ashlar chunkserver drain ")
}

// bringBack says how chunkservers that do not work can return with their data.
func (p *View) bringBack(ids []layout.ChunkserverID) string {
	var replaced, failed, down []layout.ChunkserverID
	for _, id := range ids {
		switch s := p.Servers[id]; {
		case s.Successor != 0:
			replaced = append(replaced, id)
		case s.Up:
			failed = append(failed, id)
		default:
			down = append(down, id)
		}
	}
	var out []string
	if n := len(replaced); n > 0 {
		out = append(out, fmt.Sprintf("Mount the original %s of %s, and restart %s.", one(n, "disk", "disks"), chunkserverList(replaced),
			one(n, "the chunkserver that runs in its place", "the chunkservers that run in their place")))
	}
	if n := len(failed); n > 0 {
		out = append(out, fmt.Sprintf("Try to fix the %s of %s without erasing %s, and restart %[3]s.", one(n, "disk", "disks"),
			chunkserverList(failed), one(n, "it", "them")))
	}
	out = append(out, p.startAll(down)...)
	return strings.Join(out, " ")
}

// giveUp returns the start of the sentence about chunkservers that cannot be brought back.
func (p *View) giveUp(ids []layout.ChunkserverID) string {
	text := fmt.Sprintf("If %s permanently lost, ", one(len(ids), "that disk is", "those disks are"))
	if up := slices.DeleteFunc(slices.Clone(ids), func(id layout.ChunkserverID) bool { return !p.Servers[id].Up }); len(up) > 0 {
		text += "stop " + chunkserverList(up)
		for _, id := range up {
			if d, _ := p.managed(p.Servers[id]); d.dir != "" {
				text += fmt.Sprintf(" (on %s: ashlar machine disk remove %s --force)", d.machine, d.dir)
			}
		}
		text += " and "
	}
	return text
}

// bringBackOrSalvage is the remedy for chunkservers whose replicas are needed. named are given up in any case.
func (p *View) bringBackOrSalvage(ids, named []layout.ChunkserverID) string {
	return p.bringBack(ids) + " " + p.giveUp(ids) + "see what a salvage can recover: " + salvageCommand(ids, named)
}

// salvageWaits returns why the salvage of a copyset needs an administrator, or "" if it proceeds by itself. o is its
// order, or nil. named are the chunkservers that a command has to name besides.
func (p *View) salvageWaits(l *placement.Loss, c topology.Copyset, r *placement.Remains, o *placement.SalvageOrder, named []layout.ChunkserverID) string {
	id := c.Record.ID
	needs := func(ids ...layout.ChunkserverID) string {
		return fmt.Sprintf("Copyset %d is waiting for %s. %s", id, chunkserverList(ids), p.bringBackOrSalvage(ids, named))
	}
	failing := func(on layout.ChunkserverID, why string) string {
		return fmt.Sprintf("The last replica of copyset %d, on chunkserver %d, does not work: %s. Fix that and restart the chunkserver. "+
			"Otherwise drain it (ashlar chunkserver drain %[2]d), stop it when no other replicas are left, and give up this one: %[4]s",
			id, on, why, salvageCommand(named, []layout.ChunkserverID{on}))
	}
	switch {
	case c.Salvaged(p.Cluster.Placement, o):
	case o != nil && !l.Superseded(c.CopysetState, r, o):
		if s := p.Servers[o.Chunkserver]; !s.Up || s.DiskError != "" {
			return needs(o.Chunkserver)
		}
		if rep := c.Reports[o.Chunkserver]; rep != nil && rep.Error != "" && len(r.Survivors) == 0 {
			return failing(o.Chunkserver, rep.Error)
		}
	case len(r.Absent) > 0:
		return needs(r.Absent...)
	case len(r.Survivors) == 0 && len(r.Failed) > 0:
		return failing(r.Failed[0].Chunkserver, r.Failed[0].Error)
	case r.Nothing() && l.Destination(p.Cluster.Placement, c.Record.Pool, nil) == 0:
		return fmt.Sprintf("No chunkserver of pool %q can take copyset %d. Start one with a new disk.", c.Record.Pool, id)
	}
	return ""
}

// salvageStuck returns why the salvage in progress needs an administrator, or "" if it does not.
func (p *View) salvageStuck() string {
	v := &p.Cluster.Salvage
	if p.young {
		return ""
	}
	for _, id := range v.Run.Copysets {
		c, ok := p.copysets[id]
		if !ok {
			continue
		}
		r, o := v.Remains(p.Cluster.Placement, c.CopysetState), v.Orders[id]
		if why := p.salvageWaits(&v.Loss, c, &r, o, nil); why != "" {
			return why
		}
		if r.Nothing() && !slices.Contains(v.Run.Empty, id) && (o == nil || v.Superseded(c.CopysetState, &r, o)) {
			return fmt.Sprintf("Copyset %d has lost its last replica. See what it means to continue without its data: %s", id, salvageCommand())
		}
	}
	if v.Failure != "" {
		return capital(v.Failure) + ". The metaserver keeps retrying."
	}
	return ""
}

// withSalvage adds the salvage in progress to the tasks, and corrects the drains that copysets without a quorum block.
func (p *View) withSalvage(tasks []*metav1.Task) []*metav1.Task {
	q := p.lostQuorum()
	for _, t := range tasks {
		blocked := func(id layout.ChunkserverID) bool { return t.GetSubject() == "chunkserver "+id.String() }
		if t.GetKind() == "drain" && slices.ContainsFunc(q.members, blocked) {
			t.Error = "Some of its copysets have no quorum. " + q.remedy
		}
	}
	run := p.Cluster.Salvage.Run
	if run == nil {
		return tasks
	}
	return slices.Insert(tasks, 0, &metav1.Task{
		Kind: "salvage", Subject: "copysets without a quorum", Done: uint64(run.Total - len(run.Copysets)), Total: uint64(run.Total),
		StartedUnixMs: run.StartedUnixMs, Error: p.salvageStuck(),
	})
}

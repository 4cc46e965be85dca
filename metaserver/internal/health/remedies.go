package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The remedy for a broken rule follows from the reason why the scheduler cannot repair it. All alarms about the same
// replicas take it from here, so they cannot contradict each other.

// remedy returns what to do about some violations, or nothing if there are none.
func (p *cluster) remedy(vs []placement.Violation) action.Remedy {
	if len(vs) == 0 {
		return nil
	}
	unplanned := slices.DeleteFunc(slices.Clone(vs), func(v placement.Violation) bool { return p.pausedReplica(v.Copyset, v.Chunkserver) })
	if len(unplanned) > 0 {
		vs = unplanned
	}
	v := clusterview.MostUrgent(vs)
	s, known := p.Servers[v.Chunkserver]
	down := known && !s.Up && s.Successor == 0
	if p.fullBelow()[v.Chunkserver] != "" && !s.Draining {
		return p.freeSpace(p.fullBelow().disks())
	}
	switch v.Blocker {
	case placement.NoZone:
		return p.zoneRemedy(v)
	case placement.NoSpace:
		text := action.Format("%s, or free space (%s): %s.", p.addDisk(v), action.Space.If(action.Otherwise), clusterview.Obstacle(v))
		if len(p.Catalog.Trash) > 0 {
			text = action.Format("%s The trash is not purged for that: list its volumes (%s), and purge some (%s).",
				text, action.VolumeListDeleted.If(action.Otherwise), action.VolumePurgeAnyName.If(action.Checked))
		}
		if down && !s.Draining {
			return action.Remedy{
				action.Format("%s.", p.restart(s.ID)),
				action.Format("If its disk is lost, %s", text.If(action.Lost)),
			}
		}
		return action.Remedy{text.Capital()}
	case placement.NotExplicit:
		return p.surplusRemedy(v)
	case placement.InMaintenance:
		return action.Remedy{action.Format("Wait for the end of the maintenance (%s): %s.", action.MachineList, clusterview.Obstacle(v))}
	case placement.RecoveryOff:
		return action.Remedy{action.Format("%s or, if its disk is lost, remove it (%s).", p.restart(s.ID), p.ifLost(s))}
	case placement.Waiting:
		if !down {
			return action.Remedy{action.Words("If the replicas do not recover within a minute, they are rebuilt automatically.")}
		}
		wait := p.Cluster.Placement.Limits.RecoverAfter - p.Cluster.Placement.Servers[s.ID].Down
		return action.Remedy{
			action.Format("%s. Otherwise its replicas are rebuilt in %s.", p.restart(s.ID), clusterview.Roughly(wait)),
			action.Format("If its disk is lost, remove it to rebuild them now (%s).", p.ifLost(s)),
		}
	case placement.Unblocked:
		if c, ok := p.FirstStalled(vs); ok {
			return p.stallRemedy(c)
		}
		return p.progress(v)
	}
	switch {
	case down:
		return action.Remedy{action.Format("%s.", p.restart(s.ID))}
	case v.Blocker == placement.NoQuorum:
		return action.Remedy{action.Words("First repair the data that has too few replicas to be used.")}
	}
	return action.Remedy{action.Words("Wait until the other replicas are up and have caught up.")}
}

// newMachine says how to add a machine to a cluster of supervised ones.
var newMachine = action.Format("%s prints the command for a new machine", action.MachineToken)

// disksOn names disks with their machines, as in "disk 2 on m2 and disk 3 on m3".
func (p *cluster) disksOn(ids ...layout.ChunkserverID) string {
	var names []string
	for _, id := range ids {
		name := "disk " + id.String()
		if m := p.MachineOf(id); m != nil {
			name += " on " + m.GetName()
		} else if address := p.Servers[id].Address; address != "" {
			name += " at " + address
		}
		names = append(names, name)
	}
	return format.Enumerate(names, listMax)
}

// restart says how to bring a chunkserver back, in the first words of a sentence.
func (p *cluster) restart(id layout.ChunkserverID) action.Text { return p.restartClause(id).Capital() }

// restartClause says the same within a sentence. A supervisor keeps restarting its own chunkservers.
func (p *cluster) restartClause(id layout.ChunkserverID) action.Text {
	if start := p.devStartDisk(p.Servers[id]); !start.Empty() {
		return action.Format("start disk %d again (%s)", action.DiskID(id), start)
	}
	if text := p.returnClause(p.Servers[id]); !text.Empty() {
		return text
	}
	if d, managed := p.managed(p.Servers[id]); managed && d.dir == "" { // it was left out of a join, or removed
		return action.Format("add disk %d to %s again, which keeps its data (%s)", action.DiskID(id), d.machine, action.DiskAddAny.On(d.machine))
	}
	if c := p.Servers[id]; c.DiskError != "" && p.MachineOf(id).GetState() != apistate.MachineDown {
		return p.remountClause(c)
	}
	if m := p.MachineOf(id); m.GetSupervised() {
		return action.Format("bring disk %d back (%s on %s says why it is down)", action.DiskID(id), action.ServiceLog, m.GetName())
	}
	return action.Format("restart the daemon of %s", p.disksOn(id))
}

// zoneRemedy returns the remedy for a violation whose replica no chunkserver can take.
func (p *cluster) zoneRemedy(v placement.Violation) action.Remedy {
	add := p.addDisk(v)
	s, known := p.Servers[v.Chunkserver]
	d, managed := p.managed(s)
	givenUp := !s.Up && (s.Draining || d.dir == "")
	switch {
	case !known && v.Peer == 0:
		pool, n := p.Cluster.Placement.Pools[v.Pool], max(p.copysets[v.Copyset].Voters, len(p.Zones(v.Pool)))
		if n != 2 || p.copysets[v.Copyset].Record.Pair == nil || p.mostVoters(v.Pool) != 2 { // two are advised only to a pool that had them
			n -= 1 - n%2
		}
		if n < pool.Replicas && pool.Explicit && n >= p.mostVoters(v.Pool) {
			return action.Remedy{action.Format("%s, or lower the replica count (%s).", add.Capital(), action.PoolReplicas.With(v.Pool, n).If(action.Otherwise))}
		}
	case !known || s.Successor != 0:
	case s.Draining && s.Up && s.DiskError == "":
		return action.Remedy{action.Format("%s, or cancel the drain (%s).", add.Capital(), action.DiskRemoveCancel.With(s.ID).If(action.Otherwise))}
	case s.DiskError != "" && s.Up:
		return p.failedRemedy(s)
	case managed && givenUp:
		return action.Remedy{action.Format("%s.", p.replaceDisk(s).Capital())}
	case !s.Up && s.Draining:
	case !s.Up:
		return action.Remedy{
			action.Format("%s.", p.restart(s.ID)),
			action.Format("If its disk is lost, %s: %s.", p.replaceDisk(s).If(action.Lost), clusterview.Obstacle(v)),
		}
	case v.Rule == placement.RuleZones:
		return action.Remedy{
			action.Format("%s.", add.Capital()),
			action.Words("If a disk's zone is wrong, correct the setting and restart its daemon."),
		}
	case v.Rule == placement.RulePool && d.dir != "":
		return action.Remedy{action.Format("Set pool: %s for the disk %s in machine.yaml on %s, or %s.", v.Pool, d.dir, d.machine, add.If(action.Otherwise))}
	case v.Rule == placement.RulePool:
		return action.Remedy{action.Format("Restart the daemon of %s with the setting pool: %s, or %s.", p.disksOn(s.ID), v.Pool, add.If(action.Otherwise))}
	}
	return action.Remedy{action.Format("%s.", add.Capital())}
}

// addDisk says how to get a disk that can take a violation's replica.
func (p *cluster) addDisk(v placement.Violation) action.Text {
	rec := p.copysets[v.Copyset].Record
	var taken []string
	for _, m := range rec.Peers {
		if s, ok := p.Servers[m.Chunkserver]; ok && m.ID != v.Peer {
			taken = append(taken, s.Zone)
		}
	}
	slices.Sort(taken)
	text := action.Format("add a disk to pool %q", v.Pool)
	taken = slices.Compact(taken)
	if len(taken) > 0 {
		text = action.Format("%s in a zone other than %s", text, strings.Join(taken, ", "))
	}
	if p.supervised() {
		how := newMachine
		if slices.ContainsFunc(p.Machines(), func(m *metav1.Machine) bool { return canTakeDisk(m) && !slices.Contains(taken, m.GetZone()) }) {
			how = action.DiskAddAny
		}
		text = action.Format("%s (%s)", text, how)
	}
	for _, s := range p.Cluster.Chunkservers {
		if s.Pool == v.Pool && !s.Up && !s.Draining && s.Successor == 0 && !rec.Holds(s.ID) && !slices.Contains(taken, s.Zone) {
			return action.Format("%s, or %s", p.restartClause(s.ID), text.If(action.Otherwise))
		}
	}
	return text
}

// canTakeDisk reports whether a disk can be added to a machine, in a known zone.
func canTakeDisk(m *metav1.Machine) bool {
	return m.GetSupervised() && m.GetState() == apistate.MachineUp && m.GetZone() != ""
}

// uncapital is the inverse of capital.
func uncapital(text string) string { return strings.ToLower(text[:1]) + text[1:] }

// mostVoters returns the highest number of voters among the copysets of a pool.
func (p *cluster) mostVoters(pool string) (most int) {
	for _, c := range p.Cluster.Copysets {
		if c.Record.Pool == pool {
			most = max(most, topology.SettledVoters(c.Record))
		}
	}
	return most
}

// surplusRemedy returns the remedy for replicas whose removal no administrator has asked for.
func (p *cluster) surplusRemedy(v placement.Violation) action.Remedy {
	count, most := p.Cluster.Placement.Pools[v.Pool].Replicas, p.mostVoters(v.Pool)
	remove := action.Format("delete the surplus replicas (%s).", action.PoolReplicasForce.With(v.Pool, count))
	if most%2 == 0 {
		return action.Remedy{remove.Capital()}
	}
	return action.Remedy{action.Format("Raise the replica count (%s), or %s", action.PoolReplicas.With(v.Pool, most), remove.If(action.Otherwise))}
}

// progress describes the task that is repairing a violation.
func (p *cluster) progress(v placement.Violation) action.Remedy {
	id, _ := topology.TaskOf(p.Cluster.Placement, v)
	x := p.Transfer(id)
	text := fmt.Sprintf("%d %s left", x.GetReplicasLeft(), one(int(x.GetReplicasLeft()), "replica", "replicas"))
	if x.GetTotalBytes() > 0 {
		text = fmt.Sprintf("%.0f %% done, %s", float64(x.GetDoneBytes())*100/float64(x.GetTotalBytes()), text)
	}
	if x.GetSecondsLeft() > 0 {
		text += ", about " + clusterview.Roughly(time.Duration(min(x.GetSecondsLeft(), 1<<30))*time.Second)
	}
	task := id.Kind
	if task == topology.TaskReplicas {
		task = "change of the replica count"
	}
	return action.Remedy{action.Format("Wait for the %s: %s (%s).", task, text, action.Tasks)}
}

// violationsOn returns the violations of a chunkserver's replicas.
func (p *cluster) violationsOn(id layout.ChunkserverID) []placement.Violation {
	return p.violationsWhere(func(v placement.Violation) bool { return v.Chunkserver == id })
}

func (p *cluster) violationsWhere(f func(placement.Violation) bool) (out []placement.Violation) {
	for _, v := range p.Violations() {
		if f(v) {
			out = append(out, v)
		}
	}
	return out
}

// stallRemedy says what to do about a stalled operation.
func (p *cluster) stallRemedy(c topology.Copyset) action.Remedy {
	disks := []layout.ChunkserverID{c.LeaderOn}
	if to := c.Record.Op.NewChunkserver; to != 0 && to != c.LeaderOn {
		disks = append(disks, to)
	}
	cause := apistate.ShortCause(clusterview.Stall(c))
	if cause == "" || apistate.Internal(cause) != "" { // as for replicaCauses
		cause = "it makes no progress"
	}
	return action.Remedy{
		action.Format("Check %s, because the move of a replica has stalled: %s. It is retried, and the others continue (%s).",
			p.disksOn(disks...), cause, action.Tasks),
	}
}

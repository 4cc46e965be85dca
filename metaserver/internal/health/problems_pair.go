package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Pools with two replicas raise the same alarms as others when a disk is away. This file has the words and remedies that differ.

// pairProblems raises the alarms that only such pools have.
func (p *problems) pairProblems() {
	p.divergedProblem()
	if e := p.m.EtcdMembers.Exposure(); e.Cause != "" && !e.Unknown {
		for _, pool := range p.pairPools() {
			p.raise(alarm.NoTakeover, alarm.With{"pool": pool, "cause": e.Cause})
			p.advise(p.thirdVoterRemedy(e))
		}
	}
}

// thirdVoterRemedy says how a cluster with two replicas gets its metadata into three zones. A witness comes only after the
// machines with disks.
func (p *cluster) thirdVoterRemedy(e etcdmembers.Exposure) action.Remedy {
	if !e.Ending && len(p.diskZones()) < 2 {
		return action.Remedy{action.Format("Add a machine with disks, in a zone of its own (%s).", action.MachineToken)}
	}
	return e.Remedy
}

// diskZones returns the zones with disks that are to stay, in any pool and state.
func (p *cluster) diskZones() (zones []string) {
	for _, c := range p.Cluster.Chunkservers {
		if !c.Draining {
			zones = append(zones, c.Zone)
		}
	}
	return distinct(zones)
}

// pairPools returns the names of the pools with two replicas.
func (p *cluster) pairPools() (names []string) {
	for _, pool := range p.Cluster.Pools {
		if pool.Replicas == 2 {
			names = append(names, pool.Name)
		}
	}
	return names
}

// undecided reports whether a copyset has two histories, and no administrator has chosen one yet.
func (p *cluster) undecided(id layout.CopysetID) bool {
	c, ok := p.copysets[id]
	return ok && c.Diverged() && p.Cluster.Salvage.Remains(p.Cluster.Placement, c.CopysetState).Undecided
}

// awaitsChoice reports whether a salvage only withholds the volumes of undecided copysets, which have an alarm of their own.
func (p *cluster) awaitsChoice(salvaged []layout.CopysetID) bool {
	return len(salvaged) > 0 && !slices.ContainsFunc(salvaged, func(id layout.CopysetID) bool { return !p.undecided(id) })
}

// divergedProblem raises the alarm about those copysets. Its remedy is for the disks of the first.
func (p *problems) divergedProblem() {
	var ids []layout.CopysetID
	for _, c := range p.Cluster.Copysets {
		if p.undecided(c.Record.ID) {
			ids = append(ids, c.Record.ID)
		}
	}
	if len(ids) > 0 {
		c := p.copysets[ids[0]]
		p.raise(alarm.Diverged, alarm.With{"copysets": copysets(ids), "disks": p.disksOn(chunkserversOf(c.Record.Peers)...)})
		p.advise(p.divergedRemedy(c, nil))
	}
}

// divergedRemedy says how to choose one of two histories. named are given up in any case.
func (p *cluster) divergedRemedy(c topology.Copyset, named []layout.ChunkserverID) action.Remedy {
	steps := action.Remedy{action.Words("Decide which disk has the writes that you need. The other is given up with all its data.")}
	for _, id := range chunkserversOf(c.Record.Peers) {
		steps = append(steps, action.Format("To give up %s, stop its daemon or its machine, and see what a salvage would do: %s",
			p.disksOn(id), salvageCommand(named, []layout.ChunkserverID{id}).If(action.Checked)))
	}
	return steps
}

func chunkserversOf(peers []placement.Peer) (ids []layout.ChunkserverID) {
	for _, m := range peers {
		ids = append(ids, m.Chunkserver)
	}
	return ascending(ids)
}

// copysetsOf returns the copysets with some ids.
func (p *cluster) copysetsOf(ids []layout.CopysetID) (out []topology.Copyset) {
	for _, id := range ids {
		out = append(out, p.copysets[id])
	}
	return out
}

// awaitedDisks returns the disks whose replicas keep copysets that serve I/O from having two current ones. It omits those that
// planned work explains.
func (p *cluster) awaitedDisks() (ids []layout.ChunkserverID) {
	for _, c := range p.copysetsIn(clusterview.Lacking) {
		awaited := p.Awaited(c)
		if !slices.ContainsFunc(awaited, func(m placement.Peer) bool { return p.pausedReplica(c.Record.ID, m.Chunkserver) }) {
			ids = append(ids, chunkserversOf(awaited)...)
		}
	}
	return ascending(ids)
}

// awaitsReturn reports whether a chunkserver has a working replica that is to become current. It is kept from that in
// maintenance, and needs a moment for it after a restart.
func (p *cluster) awaitsReturn(c topology.Copyset, id layout.ChunkserverID) bool {
	rep := c.Reports[id]
	return rep != nil && rep.Error == "" && slices.Contains(chunkserversOf(p.Awaited(c)), id)
}

// returnRemedy returns what to do while replicas that work are not current yet. It is empty if one of them does not work.
func (p *cluster) returnRemedy(copysets []topology.Copyset) action.Remedy {
	var returning, current, resting []layout.ChunkserverID
	var restsUntil time.Time
	for _, c := range copysets {
		for _, m := range p.Awaited(c) {
			if !p.awaitsReturn(c, m.Chunkserver) {
				return nil
			}
			if until := c.RestsUntil(m); !until.IsZero() {
				resting = append(resting, m.Chunkserver)
				restsUntil = slices.MaxFunc([]time.Time{restsUntil, until}, time.Time.Compare)
			}
			returning = append(returning, m.Chunkserver)
			current = append(current, chunkserversOf(c.Record.Current())...)
		}
	}
	if len(returning) == 0 {
		return nil
	}
	returning = ascending(returning)
	steps := action.Remedy{action.Format("Wait until %s %s caught up (%s).", p.disksOn(returning...), one(len(returning), "has", "have"), action.Tasks)}
	if resting = ascending(resting); len(resting) > 0 {
		steps[0] = action.Format("Wait until %s, when %s %s again if no further fault occurs.", clockTime(restsUntil.UnixMilli()),
			p.disksOn(resting...), one(len(resting), "counts", "count"))
	}
	if len(current) > 0 {
		steps[0] = action.Format("%s Keep %s running until then.", steps[0], p.disksOn(ascending(current)...))
	}
	return append(steps, action.Format("If that makes no progress, check the network, the disk and its free space (%s).", action.Space))
}

// withOnlyCurrent adds to the remedy for stopped copysets which disks they wait for, and what a salvage would lose.
func (p *cluster) withOnlyCurrent(steps action.Remedy, copysets []topology.Copyset) action.Remedy {
	var needed []layout.ChunkserverID
	var waiting []topology.Copyset
	for _, c := range copysets {
		if m, ok := p.OnlyCurrent(c); ok {
			needed = append(needed, m.Chunkserver)
			waiting = append(waiting, c)
		}
	}
	if steps.Empty() {
		return steps
	}
	if len(needed) == 0 {
		return p.withUnconfirmed(steps, copysets)
	}
	needed = ascending(needed)
	why := action.Format("I/O waits for %s, which %s the only current copy.", p.disksOn(needed...), one(len(needed), "has", "have"))
	if since := p.OneCopySince(waiting...); since != 0 {
		why = action.Format("%s A salvage from the other replica would lose the writes since %s.", why, clockTime(since))
	}
	return slices.Concat(action.Remedy{action.Format("%s %s", steps[0], why)}, steps[1:])
}

// withUnconfirmed adds to the remedy for stopped copysets that no takeover will come, if one of two replicas has not reported
// since a restore of the metadata.
func (p *cluster) withUnconfirmed(steps action.Remedy, copysets []topology.Copyset) action.Remedy {
	unconfirmed := func(c topology.Copyset) bool {
		return c.Record.Pair != nil && len(c.Record.Current()) == 0 && c.Live > 0 && !c.Diverged()
	}
	if !slices.ContainsFunc(copysets, unconfirmed) {
		return steps
	}
	first := action.Format("%s After a recovery of the metadata, one of two replicas cannot take over, because it may be outdated. "+
		"If the other is lost, only a salvage resumes I/O.", steps[0])
	return slices.Concat(action.Remedy{first}, steps[1:])
}

// cutRemedy returns the remedy for stopped copysets whose two replicas both work, and so do not reach each other. It applies
// until one of them has taken over.
func (p *cluster) cutRemedy() action.Remedy {
	for _, c := range p.copysetsIn(clusterview.Stopped) {
		current := c.Record.Current()
		if len(current) == 0 || c.Voters != 2 || c.Live != 2 || c.Diverged() {
			continue
		}
		i := slices.IndexFunc(c.Record.Peers, func(m placement.Peer) bool { return m.Role == placement.Voter && m.ID != current[0].ID })
		disks := ascending([]layout.ChunkserverID{current[0].Chunkserver, c.Record.Peers[i].Chunkserver})
		return action.Remedy{action.Format("Check the network between %s.", p.disksOn(disks...))}
	}
	return nil
}

// differRemedy returns the remedy for the two replicas of a copyset, of which neither can outvote the other.
func (p *cluster) differRemedy(c topology.Copyset) action.Remedy {
	if c.Record.Pair == nil || len(c.Record.Current()) != 2 {
		return nil
	}
	steps := action.Remedy{action.Format("List the chunks that differ (%s), and check both machines for faulty memory or disks (dmesg).",
		action.CopysetVerifyLast.With(c.Record.ID))}
	for _, m := range c.Record.Current() {
		steps = append(steps, action.Format("If you distrust %s, rebuild its replica from the other (%s).",
			p.disksOn(m.Chunkserver), action.CopysetReplacePeer.With(c.Record.ID, m.ID).If(action.Checked)))
	}
	return append(steps, action.Words("Then check the data of those chunks from a host, or restore it from a backup."))
}

// addOneCopy adds the volumes of the copysets that have one current replica.
func (x *impact) addOneCopy(weak []topology.Copyset, disks []layout.ChunkserverID, all bool) {
	alone := slices.DeleteFunc(slices.Clone(weak), func(c topology.Copyset) bool {
		concerned := all || slices.ContainsFunc(c.Record.Peers, func(m placement.Peer) bool { return slices.Contains(disks, m.Chunkserver) })
		return !concerned || x.OneCopySince(c) == 0
	})
	if len(alone) > 0 {
		const rest = " had one copy since %s, so another failure may stop I/O or lose those writes."
		x.describe(x.volumesIn(alone), "%s has"+rest, "%s have"+rest, clockTime(x.OneCopySince(alone...)))
		return
	}
	if pools := x.pairPools(); len(pools) > 0 && x.alarms.has(alarm.EtcdSilent, alarm.NoTakeover) && !x.alarms.has(alarm.NoQuorum) {
		x.say(fmt.Sprintf("If another machine fails, I/O in %s may stop.", phrase("pool", pools)))
	}
}

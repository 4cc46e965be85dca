package picture

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/attachments"
	"github.com/ashlar-storage/ashlar/metaserver/internal/namespace"
	"github.com/ashlar-storage/ashlar/metaserver/internal/revoke"
	"github.com/ashlar-storage/ashlar/metaserver/internal/schedule"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The limits beyond which the status names a problem.
const (
	// skewMax bounds the difference between clocks. A greater one makes logs hard to read and certificates fail.
	// Nothing else depends on it.
	skewMax = 500 * time.Millisecond
	// fullPercent: a disk beyond this gets no new copysets. fullUrgent: it will soon refuse writes.
	fullPercent, fullUrgent = schedule.FullShare, 95
	// movesMany bounds the moves of a path in ten minutes. More moves point at two hosts with one name, or at a
	// flapping link.
	movesMany = 10
)

// problems collects sentences about problems.
type problems struct {
	*Picture
	out []string
}

func (p *problems) add(format string, args ...any) {
	p.out = append(p.out, fmt.Sprintf(format, args...))
}

// problems returns sentences with a problem, its cause and the remedy.
func (p *Picture) problems(n *namespace.Namespace, m Metaserver) []string {
	out := &problems{Picture: p}
	if p.young {
		out.add("This metaserver became active %v ago and is still waiting for heartbeats, so it can not tell which nodes are down: ask again in %v.",
			p.Cluster.Age.Round(100*time.Millisecond), (p.grace-p.Cluster.Age).Round(time.Second)+time.Second)
	} else {
		out.nodeProblems()
		out.copysetProblems()
	}
	out.reachProblems(m.Unreached)
	out.diskProblems()
	if why := m.Trouble; why != "" {
		out.add("Nothing can be changed or attached: %s.", why)
	}
	unraised := n.Access.Unraised()
	for _, iqn := range slices.Sorted(maps.Keys(unraised)) {
		out.add("Access to volumes of target %s was taken away, but not all copysets can be told: %s. It is tried again.", iqn, unraised[iqn])
	}
	if !p.young {
		out.pendingProblems(n.Access.Pending())
	}
	out.pathProblems(n)
	return out.out
}

// nodeProblems adds nodes that are down and clocks that are wrong.
func (p *problems) nodeProblems() {
	if f := p.Cluster.Foreign; len(p.Cluster.Chunkservers) == 0 && f != (topology.ClusterID{}) {
		p.add("This cluster is new and has nothing in it, and there are chunkservers of cluster %v: etcd has lost its records, and the metaservers their "+
			"directories. Restore the records with ashlar cluster restore FILE: chunkservers have copies in DIR/records.", f)
	} else if len(p.Cluster.Chunkservers) == 0 {
		p.add("No chunkserver has registered: start chunkservers in at least three zones with this metaserver's address.")
	} else if len(p.Cluster.Copysets) == 0 {
		p.add("There are no copysets, so no volume can be created: they are made when chunkservers of at least three zones are up (see ashlar chunkserver list).")
	}
	for _, c := range p.Cluster.Chunkservers {
		if !c.Up {
			p.downProblem(c)
			continue
		}
		if c.Skew > skewMax || c.Skew < -skewMax {
			p.add("The clock of chunkserver %d (%s) differs from this metaserver's by %v: check its time synchronisation. Data is not at risk.",
				c.ID, c.Address, c.Skew.Round(time.Millisecond))
		}
		if c.Draining && c.Copysets > 0 {
			p.drainProblem(c)
		}
		if c.Strays > 0 {
			p.add("Chunkserver %d (%s) holds %d replicas that the cluster's records do not know; they are kept. This happens when etcd was restored "+
				"from an older backup: compare ashlar copyset list with the chunkserver's disk before you delete anything.", c.ID, c.Address, c.Strays)
		}
	}
	for _, g := range p.Cluster.Gateways {
		switch {
		case !g.Up:
			p.add("Gateway %s (%s) is down, %s: its initiators use their other paths; start it again, or, if it is gone for good, "+
				"remove it (ashlar gateway remove %s).", g.Name, strings.Join(g.Portals, ", "), silent(g.Last), g.Name)
		case g.Skew > skewMax || g.Skew < -skewMax:
			p.add("The clock of gateway %s differs from this metaserver's by %v: check its time synchronisation. Data is not at risk.",
				g.Name, g.Skew.Round(time.Millisecond))
		}
		if g.Up && g.Refusing != "" {
			p.add("Gateway %s refuses hosts, for it has reached a limit: %s. Add a gateway, or log out hosts that do not need it (docs/operations.md, Limits).",
				g.Name, g.Refusing)
		}
	}
}

// reachProblems adds chunkservers that are up and can not be reached.
func (p *problems) reachProblems(unreached map[layout.ChunkserverID]string) {
	for _, c := range p.Cluster.Chunkservers {
		if why := unreached[c.ID]; why != "" && c.Up {
			p.add("Chunkserver %d is up, but this metaserver does not reach it at %s: %s. Gateways and other chunkservers use the same address: "+
				"correct its advertise setting, or open the port.", c.ID, c.Address, why)
		}
	}
}

// retired tells whether a chunkserver is down on purpose. It was drained, or another one runs in its place, and no
// copyset has a peer on it.
func retired(c topology.Chunkserver) bool {
	return !c.Up && c.Copysets == 0 && (c.Draining || c.Successor != 0)
}

// downProblem adds a chunkserver that is down, unless it is retired.
func (p *problems) downProblem(c topology.Chunkserver) {
	switch {
	case retired(c):
	case c.Successor == 0:
		p.add("Chunkserver %d (%s) is down, %s: start it again, or, if its disk is lost, drain it (ashlar chunkserver drain %d).",
			c.ID, c.Address, silent(c.Last), c.ID)
	default:
		p.add("Chunkserver %d (%s) has lost its directory: chunkserver %d runs in its place with another one. %d copysets still have to get "+
			"a new replica.", c.ID, c.Address, c.Successor, c.Copysets)
	}
}

// drainProblem adds a drain that makes no progress.
func (p *problems) drainProblem(c topology.Chunkserver) {
	for _, cs := range p.Cluster.Copysets {
		if op := cs.Record.Op; op != nil && op.OldChunkserver == c.ID {
			return
		}
	}
	p.add("Chunkserver %d is being drained and nothing moves: %d copysets remain. No other chunkserver in a free zone of pool %q can take them; "+
		"add one, or end the drain (ashlar chunkserver drain %d --cancel).", c.ID, c.Copysets, c.Pool, c.ID)
}

func silent(last time.Time) string {
	if last.IsZero() {
		return "not heard of since this metaserver became active"
	}
	return "last heard of " + last.UTC().Format(time.RFC3339)
}

// diskProblems adds bad and full disks.
func (p *problems) diskProblems() {
	for _, c := range p.Cluster.Chunkservers {
		switch {
		case c.DiskError != "" && c.Up:
			p.add("The disk of chunkserver %d (%s) has failed: %s. %s. Replace the disk and start the chunkserver with an empty directory.",
				c.ID, c.Address, c.DiskError, p.moving(c))
		case c.Slow != "" && c.Up:
			p.add("The disk of chunkserver %d (%s) is slow: %s. Others lead in its place. Look at the disk, its controller and its other users; "+
				"if it stays slow, move everything off it (ashlar chunkserver drain %d).", c.ID, c.Address, c.Slow, c.ID)
		}
		if c.Capacity == 0 {
			continue
		}
		switch used := c.Used * 100 / c.Capacity; {
		case used >= 100:
			p.add("The disk of chunkserver %d (%s) is full: writes to the copysets on it are refused (07/27/07) until snapshots or data are deleted or unmapped there, "+
				"or copysets have moved to other chunkservers.", c.ID, c.Address)
		case used >= fullUrgent:
			p.add("The disk of chunkserver %d (%s) is %d %% full and will soon refuse writes: add chunkservers or delete data now.", c.ID, c.Address, used)
		case used >= fullPercent:
			p.add("The disk of chunkserver %d (%s) is %d %% full and takes no new copysets: add chunkservers or delete data.", c.ID, c.Address, used)
		}
	}
}

// moving describes how far the copysets of a failed disk have moved to other disks.
func (p *Picture) moving(c topology.Chunkserver) string {
	if c.Copysets == 0 {
		return "All its copysets have been moved to others"
	}
	for _, cs := range p.Cluster.Copysets {
		if op := cs.Record.Op; op != nil && op.OldChunkserver == c.ID && op.NewChunkserver != c.ID {
			return fmt.Sprintf("Its copysets are being moved to others, %d remain", c.Copysets)
		}
	}
	return fmt.Sprintf("%d copysets lack a replica, and no other chunkserver in a free zone of pool %q can take them", c.Copysets, c.Pool)
}

// copysetProblems adds copysets that do not serve or lack replicas, and the volumes that wait for them.
func (p *problems) copysetProblems() {
	var noQuorum, lacking []layout.CopysetID
	var example, lackingExample topology.Copyset
	for _, c := range p.Cluster.Copysets {
		switch {
		case p.noQuorum(c):
			noQuorum, example = append(noQuorum, c.Record.ID), c
		case degraded(c):
			lacking, lackingExample = append(lacking, c.Record.ID), c
		}
	}
	if len(noQuorum) > 0 {
		p.add("%s without quorum: reads and writes there wait. For example %s. Start those chunkservers again.",
			copysetList(noQuorum), p.whyStalled(example.Record.ID, example, true))
	}
	if len(lacking) > 0 {
		p.add("%s with fewer replicas than they should have: data is safe, but one more failure may stop I/O. For example copyset %d: %s.",
			copysetList(lacking), lackingExample.Record.ID, p.dead(lackingExample))
	}
	p.moveProblems()
	p.digestProblems()
	for _, v := range p.Names.Volumes {
		switch v.Doubt {
		case namespace.DoubtReserved:
			p.add("No host gets volume %s: after the records were saved from which they were restored, somebody may have been fenced off who is not "+
				"any more. See that one side of its cluster has stopped, then: ashlar volume accept %s", v.Name, v.Name)
		case namespace.DoubtDeleted:
			p.add("Volume %s was deleted after the records were saved from which they were restored, and its data are gone. Delete it again: "+
				"ashlar volume delete %s", v.Name, v.Name)
		}
		if why := p.stalled(v); why != "" {
			p.add("I/O of a part of volume %s waits: %s.", v.Name, why)
		}
	}
}

// moveProblems adds replacements that wait for a chunkserver which is down.
func (p *problems) moveProblems() {
	waiting := map[layout.ChunkserverID][]layout.CopysetID{}
	for _, c := range p.Cluster.Copysets {
		if op := c.Record.Op; op != nil && !op.Abort {
			waiting[op.NewChunkserver] = append(waiting[op.NewChunkserver], c.Record.ID)
		}
	}
	for _, s := range p.Cluster.Chunkservers {
		if sets := waiting[s.ID]; len(sets) > 0 && !s.Up {
			p.add("%s to get a replica on chunkserver %d, which is down. Another chunkserver takes it, if one can, after a minute, or at once when "+
				"you drain that one (ashlar chunkserver drain %d).", copysetList(sets), s.ID, s.ID)
		}
	}
}

// digestProblems adds copysets whose replicas differ.
func (p *problems) digestProblems() {
	for _, c := range p.Cluster.Copysets {
		v := c.Verdict
		switch id := c.Record.ID; {
		case !v.Differ:
		case len(v.Odd) > 0:
			p.add("The replicas of copyset %d differed at index %d: %s against a majority of the others. What is odd serves no more and is "+
				"replaced where the others are enough; ashlar copyset verify %d --last names the chunks.", id, v.Index, p.members(c, v.Odd), id)
		default:
			p.add("The replicas of copyset %d differed at index %d and no majority tells which is right (%s were compared): nothing was "+
				"changed. Start chunkservers that are down and run ashlar copyset verify %d, which names the chunks too.",
				id, v.Index, p.members(c, v.Compared), id)
		}
	}
}

// members formats peers as "peer 12 on chunkserver 3, peer 14 on chunkserver 5".
func (p *Picture) members(c topology.Copyset, ids []layout.PeerID) string {
	var all []string
	for _, id := range ids {
		m, _ := c.Record.Peer(id)
		all = append(all, fmt.Sprintf("peer %d on chunkserver %d", id, m.Chunkserver))
	}
	return strings.Join(all, ", ")
}

// copysetList formats copysets as "Copyset 3 is" or "3 copysets (1, 2, 3) are".
func copysetList(ids []layout.CopysetID) string {
	if len(ids) == 1 {
		return fmt.Sprintf("Copyset %d is", ids[0])
	}
	var names []string
	for _, id := range ids[:min(len(ids), listMax)] {
		names = append(names, id.String())
	}
	if len(ids) > listMax {
		names = append(names, "…")
	}
	return fmt.Sprintf("%d copysets (%s) are", len(ids), strings.Join(names, ", "))
}

// copysetsHave formats copysets as "a copyset has" or "3 copysets have".
func copysetsHave(ids []layout.CopysetID) string {
	if len(ids) == 1 {
		return "a copyset has"
	}
	return fmt.Sprintf("%d copysets have", len(ids))
}

// pendingProblems adds volumes with copysets that do not know of lost access yet.
func (p *problems) pendingProblems(pending []revoke.Volume) {
	for _, v := range pending {
		var waiting []layout.CopysetID
		for _, id := range v.Copysets {
			if c, ok := p.copysets[id]; !ok || p.noQuorum(c) {
				waiting = append(waiting, id)
			}
		}
		if len(waiting) == 0 {
			if v.Late != "" {
				p.add("Access to volume %s was taken away, but %s not been told: %s. It is tried again.", v.Name, copysetsHave(v.Copysets), v.Late)
			}
			continue
		}
		what := "Access to volume %s was taken away, but %s without quorum and will be told when they serve again; until then nothing is read or written there."
		if v.Deleting {
			what = "Volume %s was deleted, but %s without quorum and will give its space back when they serve again."
		}
		p.add(what, v.Name, copysetList(waiting))
	}
}

// pathProblems adds paths that move between gateways too often, and volumes that initiators with too many names used.
func (p *problems) pathProblems(n *namespace.Namespace) {
	now := time.Now()
	moving := slices.DeleteFunc(n.Paths.Moving(movesMany), func(a *attachments.Attachment) bool { return p.volumes[a.Volume] == nil })
	slices.SortFunc(moving, func(a, b *attachments.Attachment) int { return cmp.Compare(b.Moves(now), a.Moves(now)) })
	for _, a := range moving[:min(len(moving), listMax)] {
		p.add("The path of initiator %s to volume %s moved between gateways %d times in ten minutes: see whether two hosts use the same "+
			"initiator name (a cloned host), whether a path keeps failing, or whether the host uses several gateways by turns.",
			a.Initiator, p.volumes[a.Volume].Name, a.Moves(now))
	}
	crowded := slices.DeleteFunc(n.Paths.Crowded(), func(id layout.VolumeID) bool { return p.volumes[id] == nil || p.volumes[id].Deleting })
	for _, id := range crowded[:min(len(crowded), listMax)] {
		name := p.volumes[id].Name
		p.add("Volume %s is open to any initiator and was used under so many names that further ones are refused: see whether a host keeps "+
			"changing its name (ashlar volume show %s), and allow hosts by name (ashlar target allow).", name, name)
	}
}

// etcdUrgent is the share of its quota from which the file of a member is reported, in percent.
const etcdUrgent = 80

// etcdProblems returns problems with members that do not answer, and with their space.
func etcdProblems(x Metaserver) []string {
	out, full := &problems{}, x.EtcdFull
	for _, m := range x.Etcd {
		switch {
		case m.Silent:
			out.add("The member of etcd at %s does not answer: start it again. Administration goes on while more than half of the members answer.", m.Endpoint)
		case full || m.Full() >= etcdUrgent:
			out.add("The file of etcd at %s takes %d MiB, %d MiB of them in use, of a quota of %d MiB. The metaservers make room by themselves if old "+
				"versions of records take it. If this stays, give etcd a larger --quota-backend-bytes.", m.Endpoint, m.Size>>20, m.InUse>>20, m.Quota>>20)
		}
	}
	if full {
		out.add("Etcd is full and refuses every change: nothing can be created or changed, and a host that comes to a gateway for the first time waits. " +
			"I/O of the others goes on.")
	}
	return out.out
}

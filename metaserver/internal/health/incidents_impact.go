package health

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The impact of an incident comes from the state of the cluster, because alarms name only the first few volumes.

// outageAlarms are those after which an administrator wants to know whether I/O continues.
var outageAlarms = kinds{
	alarm.MachineDown, alarm.Maintenance, alarm.DaemonFailing, alarm.ChunkserverDown, alarm.ChunkserverReplaced, alarm.DiskFailed,
	alarm.DiskSlow, alarm.Unreached, alarm.Degraded, alarm.Lagging, alarm.GatewayDown, alarm.PortalDown, alarm.MetaserverDown,
	alarm.EtcdSilent, alarm.Silent, alarm.DiskMissing, alarm.DiskUnused, alarm.DriveFailing, alarm.DriveWorn, alarm.NoTakeover,
}

// impact collects what an incident means for hosts.
type impact struct {
	*grouping
	alarms    alarmList
	sentences []action.Text
	// described has the volumes that a sentence is about. Each is in the first that applies, which is the worst.
	described         map[layout.VolumeID]bool
	volumes, affected []string
}

// addImpact sets the impact of an incident, and its volumes and hosts.
func (g *grouping) addImpact(out *metav1.Incident, alarms alarmList) {
	x := &impact{grouping: g, alarms: alarms, described: map[layout.VolumeID]bool{}, volumes: alarms.names("volume"), affected: alarms.names("initiator")}
	if alarms.has(outageAlarms...) && g.continuity() != "" {
		x.say(g.continuity())
	}
	x.addUnavailable()
	x.addLastPaths()
	x.addFull()
	x.addWeakened()
	x.addOtherPaths()
	for _, kind := range alarm.All {
		if kind.Impact != "" && alarms.has(kind) {
			x.say(kind.Impact)
		}
	}
	text := action.Join(slices.CompactFunc(x.sentences, func(a, b action.Text) bool { return a.Plain() == b.Plain() }), " ")
	out.Impact, out.ImpactParts = text.Plain(), apistate.NewParts(text)
	out.Volumes, out.VolumeCount = listed(x.volumes)
	out.Hosts, out.HostCount = listed(x.readable(x.affected))
}

// listed returns the first distinct names in sorted order, and the number of all.
func listed(names []string) ([]string, uint32) {
	names = distinct(slices.Clone(names))
	return first(names, objectsMax), uint32(len(names))
}

func (x *impact) say(sentence string) { x.sentences = append(x.sentences, action.Words(sentence)) }

// describe adds a sentence about the volumes that no earlier one is about. The first verb of the formats is for the
// volumes, and any others are for the operands.
func (x *impact) describe(volumes []*catalog.VolumeRecord, singular, plural string, operands ...any) {
	var names []string
	for _, v := range volumes {
		if !x.described[v.ID] {
			x.described[v.ID] = true
			names = append(names, v.Name)
			x.affected = append(x.affected, x.hosts()[v.ID]...)
		}
	}
	if len(names) > 0 {
		x.volumes = append(x.volumes, names...)
		operands = append([]any{phrase("volume", names)}, operands...)
		x.sentences = append(x.sentences, action.Format(one(len(names), singular, plural), operands...).Capital())
	}
}

// phrase formats objects as "volume a", "volumes a and b" or "12 volumes".
func phrase(noun string, names []string) string {
	if len(names) > titleNamesMax {
		return fmt.Sprintf("%d %ss", len(names), noun)
	}
	return one(len(names), noun, noun+"s") + " " + format.Enumerate(names, titleNamesMax)
}

// addUnavailable adds the volumes that hosts cannot use, or not completely.
func (x *impact) addUnavailable() {
	run := x.Cluster.Salvage.Run
	if x.alarms.has(alarm.SalvageRunning, alarm.SalvageStuck, alarm.Diverged) {
		x.describe(x.volumesWhere(func(v *catalog.VolumeRecord) bool { return v.Uses(run.Has) }),
			"hosts cannot use %s until you accept it after the salvage.", "hosts cannot use %s until you accept them after the salvage.")
	}
	if x.alarms.has(alarm.NoQuorum, alarm.VolumeWaits) {
		x.addStalled(x.stalled())
	}
	if waiting := x.alarms.of(alarm.FillStalled, alarm.FillStopped); len(waiting) > 0 {
		x.describe(x.namedVolumes(waiting), "reads of the unfilled blocks of %s wait.", "reads of the unfilled blocks of %s wait.")
	}
	if x.alarms.has(alarm.CommandsWait) {
		x.addStalled(x.waitingVolumes())
	}
	if x.alarms.has(alarm.VolumeSalvaged) {
		x.describe(x.volumesWhere(func(v *catalog.VolumeRecord) bool { return v.Withheld() && !v.Uses(run.Has) }),
			"hosts cannot use %s until you accept it.", "hosts cannot use %s until you accept them.")
	}
	if x.alarms.has(alarm.VolumeDoubted) {
		x.describe(x.volumesWhere(func(v *catalog.VolumeRecord) bool { return v.NeedsConfirmation == catalog.ConfirmAccess }),
			"hosts cannot use %s until you accept it.", "hosts cannot use %s until you accept them.")
	}
	if x.alarms.has(alarm.VolumeLostBlocks) {
		x.describe(x.volumesWhere(func(v *catalog.VolumeRecord) bool {
			return clusterview.LostBlocks(v.Clone.Lost, x.Catalog.Losses[v.ID]) != nil
		}),
			"reads of the lost blocks of %s fail.", "reads of the lost blocks of %s fail.")
	}
	if failing := x.alarms.of(alarm.FillUnreadable); len(failing) > 0 {
		x.describe(x.namedVolumes(failing), "reads of some unfilled blocks of %s fail.", "reads of some unfilled blocks of %s fail.")
	}
}

// namedVolumes returns the volumes that some alarms are about.
func (x *impact) namedVolumes(alarms alarmList) []*catalog.VolumeRecord {
	names := alarms.names("volume")
	return x.volumesWhere(func(v *catalog.VolumeRecord) bool { return slices.Contains(names, v.Name) })
}

// addLastPaths adds the hosts that cannot reach their volumes.
func (x *impact) addLastPaths() {
	var hosts, targets []string
	for _, l := range x.lostPathsOf(x.alarms.of(alarm.HostWithoutPath)) {
		if l.GetLast() {
			hosts = append(hosts, l.GetInitiator())
			targets = append(targets, l.GetTarget())
		}
	}
	var volumes []string
	if len(hosts) > 0 {
		hosts = distinct(hosts)
		volumes = x.volumesOf(distinct(targets))
	}
	x.affected = append(x.affected, hosts...)
	x.volumes = append(x.volumes, volumes...)
	switch {
	case x.alarms.has(alarm.NoGateway):
		mapped := x.volumesWhere(func(v *catalog.VolumeRecord) bool { return len(x.Catalog.Mapped[v.ID]) > 0 })
		x.describe(mapped, "no host can reach %s.", "no host can reach %s.")
	case x.alarms.has(alarm.NoAnnouncedGateway):
		x.say("Only machines with a gateway of their own can reach their volumes.")
	case len(volumes) > 0:
		names := x.readable(hosts)
		x.say(capital(fmt.Sprintf("%s %s no path to %s.", phrase("host", names), one(len(names), "has", "have"), phrase("volume", volumes))))
	}
}

// addOtherPaths adds the hosts that have lost a path through a gateway of the incident, but not their last.
func (x *impact) addOtherPaths() {
	gateways := x.alarms.of(alarm.GatewayDown, alarm.PortalDown, alarm.PathLost).names("gateway")
	var hosts []string
	for _, l := range x.lost() {
		ownCause := isHostSide(l) == x.alarms.has(alarm.PathLost)
		if !l.GetLast() && ownCause && slices.Contains(gateways, l.GetGateway()) {
			hosts = append(hosts, l.GetInitiator())
		}
	}
	hosts = distinct(hosts)
	x.affected = append(x.affected, hosts...)
	if len(hosts) > 0 && !x.alarms.has(alarm.NoQuorum) {
		names := x.readable(hosts)
		x.say(capital(phrase("host", names)) + one(len(names), " has lost a path, and has another.", " have lost a path, and have another."))
	}
}

// addFull adds the volumes on disks that reject writes, or soon will.
func (x *impact) addFull() {
	const fail, willFail = "writes to %s that need new space may fail.", "writes to %s that need new space will soon fail."
	// A reservation does not reach the thin storage below a disk.
	safe := func(v *catalog.VolumeRecord) bool { return v.Reserved() && len(x.fullBelow()) == 0 }
	full := x.volumesOn(x.Cluster.Copysets, x.chunkserversOf(x.alarms.of(alarm.DiskFull)))
	nearlyFull := x.volumesOn(x.Cluster.Copysets, x.chunkserversOf(x.alarms.of(alarm.DiskNearlyFull)))
	x.describe(slices.DeleteFunc(slices.Clone(full), safe), fail, fail)
	x.describe(slices.DeleteFunc(slices.Clone(nearlyFull), safe), willFail, willFail)
}

// addWeakened adds the volumes that are served with fewer replicas, or by slow disks.
func (x *impact) addWeakened() {
	const (
		lacks  = "%s has fewer working replicas than it should, so another failure may stop its I/O."
		lack   = "%s have fewer working replicas than they should, so another failure may stop their I/O."
		slower = "I/O to %s may be slower."
	)
	if !x.alarms.has(outageAlarms...) {
		return
	}
	weak := x.copysetsIn(clusterview.Lacking, clusterview.BelowCount, clusterview.Lagging)
	disks := x.chunkserversOf(x.alarms.of(alarm.ChunkserverDown, alarm.ChunkserverReplaced, alarm.DiskFailed, alarm.Unreached))
	var inMaintenance []layout.ChunkserverID
	for _, name := range x.alarms.of(alarm.Maintenance).names("machine") {
		for _, d := range x.machineNamed(name).GetDisks() {
			inMaintenance = append(inMaintenance, layout.ChunkserverID(d.GetChunkserver()))
			if d.GetState() == apistate.DiskDown {
				disks = append(disks, layout.ChunkserverID(d.GetChunkserver()))
			}
		}
	}
	x.addOneCopy(weak, slices.Concat(disks, inMaintenance), x.alarms[0].is(alarm.Degraded))
	if x.alarms[0].is(alarm.Degraded, alarm.Lagging) { // no other alarm names the disks
		x.describe(x.volumesIn(weak), lacks, lack)
	}
	x.describe(x.volumesOn(weak, disks), lacks, lack)
	slowed := x.volumesOn(x.Cluster.Copysets, x.chunkserversOf(x.alarms.of(alarm.DiskSlow)))
	x.describe(slices.DeleteFunc(slowed, func(v *catalog.VolumeRecord) bool { return x.Wait(v.ID).Stalled() }), slower, slower)
}

// volumesWhere returns the volumes that meet a condition, except for those that are being deleted.
func (p *cluster) volumesWhere(f func(*catalog.VolumeRecord) bool) (out []*catalog.VolumeRecord) {
	for _, v := range p.Catalog.Volumes {
		if !v.Deleting && f(v) {
			out = append(out, v)
		}
	}
	return out
}

// placeVolumes returns the volumes of each copyset, as indexes into Catalog.Volumes.
func (g *grouping) placeVolumes() map[layout.CopysetID][]int {
	out := map[layout.CopysetID][]int{}
	for i, v := range g.Catalog.Volumes {
		for _, r := range v.Ranges {
			for _, id := range r.Copysets {
				out[id] = append(out[id], i)
			}
		}
	}
	return out
}

// volumesIn returns the volumes that are placed in some copysets, sorted by name.
func (g *grouping) volumesIn(copysets []topology.Copyset) (out []*catalog.VolumeRecord) {
	if len(copysets) == 0 {
		return nil
	}
	placed := make([]bool, len(g.Catalog.Volumes))
	for _, c := range copysets {
		for _, i := range g.placed()[c.Record.ID] {
			placed[i] = true
		}
	}
	for i, v := range g.Catalog.Volumes {
		if placed[i] && !v.Deleting {
			out = append(out, v)
		}
	}
	return out
}

// volumesOn is volumesIn for those of the copysets that have a replica on one of the disks.
func (g *grouping) volumesOn(copysets []topology.Copyset, disks []layout.ChunkserverID) []*catalog.VolumeRecord {
	if len(disks) == 0 {
		return nil
	}
	var on []topology.Copyset
	for _, c := range copysets {
		if slices.ContainsFunc(c.Record.Peers, func(m placement.Peer) bool { return slices.Contains(disks, m.Chunkserver) }) {
			on = append(on, c)
		}
	}
	return g.volumesIn(on)
}

// hostsByVolume returns the initiators that have access to each volume. For a target that is open to all, these are the
// ones that have used it.
func (g *grouping) hostsByVolume() map[layout.VolumeID][]string {
	out := map[layout.VolumeID][]string{}
	for _, t := range g.Catalog.Targets {
		grants := t.ActiveGrants()
		for _, l := range t.LUNs {
			for _, grant := range grants {
				if grant.Name != "*" {
					out[l.Volume] = append(out[l.Volume], grant.Name)
					continue
				}
				for _, a := range g.attachments(l.Volume) {
					out[l.Volume] = append(out[l.Volume], a.Initiator)
				}
			}
		}
	}
	return out
}

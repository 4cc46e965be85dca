package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Titles name machines, disks, gateways, volumes and hosts, and need no knowledge of the cluster's internals.

// titleNamesMax bounds the names in a title.
const titleNamesMax = 3

// family is some kinds of causes that can count as one, or whose title depends on the state of the cluster.
type family struct {
	kinds kinds
	// only restricts the family to some alarms of those kinds. It may be nil.
	only func(*grouping, *alarmNode) bool
	// key is the same for the causes that are one incident. If it is nil, each is an incident of its own.
	key func(*grouping, *alarmNode) string
	// title replaces the title in the table of alarms. It may be nil.
	title func(*grouping, alarmList) string
}

var spaceAlarms = kinds{alarm.DiskFull, alarm.DiskNearlyFull, alarm.DiskFilling}

// families are tried in this order. A cause without a family is an incident of its own.
var families = []family{
	{kinds: kinds{alarm.MachineDown}, key: together},
	{kinds: kinds{alarm.DaemonFailing}, only: isDiskDaemon, title: naming("disk {diskIDs} does not start", "disks {diskIDs} do not start")},
	{
		kinds: kinds{alarm.SystemDiskFull, alarm.SystemDiskFilling}, key: together,
		title: naming("the system disk of {machines} is running out of space", "the system disks of {machines} are running out of space"),
	},

	{kinds: kinds{alarm.ChunkserverDown}, key: machineOf},
	{kinds: kinds{alarm.DiskFailed}, key: machineOf},
	{kinds: kinds{alarm.DiskMissing}, key: machineOf},
	{kinds: kinds{alarm.DiskSlow}, key: machineOf},
	{kinds: spaceAlarms, key: poolOf, title: (*grouping).spaceTitle},
	{kinds: kinds{alarm.BlocksDamaged}, key: together},
	{kinds: kinds{alarm.ReplicaKept}, key: together},
	{kinds: kinds{alarm.Draining}, key: machineOf},
	{kinds: kinds{alarm.DrainStuck}, key: machineOf},
	{kinds: clockAlarms, key: together, title: (*grouping).clocksTitle},

	{kinds: kinds{alarm.NetworkFault}, key: together, title: (*grouping).networkFaultTitle},
	{kinds: kinds{alarm.Unreached, alarm.Silent, alarm.GatewayCutOff}, key: together, title: (*grouping).networkTitle},
	{
		kinds: kinds{alarm.GatewayDown, alarm.PortalDown}, only: lacksLink, key: together,
		title: naming(alarm.PortalDown.Title, alarm.PortalDown.Plural),
	},
	{kinds: kinds{alarm.HostWithoutPath}, key: together},
	{kinds: kinds{alarm.PathLost}, key: together},
	{kinds: kinds{alarm.LoginRefused}, key: together},

	{kinds: kinds{alarm.VolumeLostBlocks}, key: together},
	{key: together, title: naming("the restored metadata is older than the data on the disks", ""), kinds: kinds{
		alarm.VolumeDoubted, alarm.VolumeGone, alarm.VolumeTruncated, alarm.VolumeUnreconciled, alarm.VolumeUnrecorded, alarm.ImportUnknown, alarm.Strays,
		alarm.DeletionUnknown, alarm.HostsSuspended,
	}},
	{kinds: kinds{alarm.VolumeWaits}, key: together},
	{kinds: kinds{alarm.EtcdSilent}, key: together},
	{kinds: kinds{alarm.EtcdSlow}, key: together},
	{kinds: kinds{alarm.EtcdFilling}, key: together},
}

func together(*grouping, *alarmNode) string { return "" }

// machineOf returns the machine of an alarm, or else its subject.
func machineOf(_ *grouping, a *alarmNode) string { return cmp.Or(a.GetMachine(), a.GetSubject()) }

func poolOf(g *grouping, a *alarmNode) string { return g.Servers[chunkserverOf(a)].Pool }

// lacksLink reports whether an alarm is about a gateway that runs, and has a portal without a link.
func lacksLink(g *grouping, a *alarmNode) bool {
	return a.is(alarm.PortalDown) || a.is(alarm.GatewayDown) && slices.ContainsFunc(a.names("gateway"), func(name string) bool {
		return g.gatewayNamed(name).GetUp() && g.gatewayNamed(name).GetNoLink()
	})
}

// familyOf returns the family of a cause, or nil.
func (g *grouping) familyOf(a *alarmNode) *family {
	for i := range families {
		if f := &families[i]; a.is(f.kinds...) && (f.only == nil || f.only(g, a)) {
			return f
		}
	}
	return nil
}

// title names the causes of an incident. Those of one family, or else of one kind, share a clause.
func (g *grouping) title(causes alarmList) string {
	type clause struct {
		family *family
		kind   *alarm.Kind
	}
	var order []clause
	members := map[clause]alarmList{}
	for _, a := range causes {
		c := clause{family: g.familyOf(a)}
		if c.family == nil {
			c.kind = a.raised.Kind
		}
		if members[c] == nil {
			order = append(order, c)
		}
		members[c] = append(members[c], a)
	}

	var clauses []string
	for _, c := range order {
		kind := members[c][0].raised.Kind
		title := naming(kind.Title, kind.Plural)
		if c.family != nil && c.family.title != nil {
			title = c.family.title
		}
		clauses = append(clauses, uncapital(title(g, members[c])))
	}
	return capital(strings.Join(slices.Compact(clauses), ", and "))
}

// naming returns a title that fills in a placeholder, as described at alarm.Kind.Title.
func naming(singular, plural string) func(*grouping, alarmList) string {
	return func(g *grouping, causes alarmList) string {
		for placeholder, list := range titleNames {
			if strings.Contains(singular, placeholder) {
				names := list(g, causes)
				return strings.Replace(one(len(names), singular, cmp.Or(plural, singular)), placeholder, format.Enumerate(names, titleNamesMax), 1)
			}
		}
		return singular
	}
}

// titleNames has the names for each placeholder of a title.
var titleNames = map[string]func(*grouping, alarmList) []string{
	"{machines}":     objectNames("machine"),
	"{gateways}":     objectNames("gateway"),
	"{pools}":        objectNames("pool"),
	"{volumes}":      objectNames("volume"),
	"{repositories}": objectNames("repository"),
	"{hosts}":        func(g *grouping, causes alarmList) []string { return g.readable(causes.names("initiator")) },
	"{disks}":        func(g *grouping, causes alarmList) []string { return g.diskTitles(g.chunkserversOf(causes)) },
	"{diskIDs}":      (*grouping).diskIDs,
}

func objectNames(kind string) func(*grouping, alarmList) []string {
	return func(_ *grouping, causes alarmList) []string { return causes.names(kind) }
}

// chunkserversOf returns the chunkservers that some alarms are about, in ascending order.
func (g *grouping) chunkserversOf(alarms alarmList) (ids []layout.ChunkserverID) {
	names := alarms.names("chunkserver")
	for _, c := range g.Cluster.Chunkservers {
		if _, found := slices.BinarySearch(names, c.ID.String()); found {
			ids = append(ids, c.ID)
		}
	}
	return ascending(ids)
}

// diskTitles names disks as "/dev/sdb on m2". Until a chunkserver has reported its disk, only its address is known.
func (p *cluster) diskTitles(ids []layout.ChunkserverID) (out []string) {
	for _, id := range ids {
		c := p.Servers[id]
		if c.Location == nil {
			out = append(out, fmt.Sprintf("%d at %s", id, c.Address))
			continue
		}
		name := c.Location.Device
		if name == "" || p.sharesDevice(c) {
			name = c.Location.Dir
		}
		out = append(out, name+" on "+cmp.Or(p.MachineOf(id).GetName(), c.Location.Machine, c.Address))
	}
	return out
}

// sharesDevice reports whether a chunkserver's device holds the directory of another one too. c must have a location.
func (p *cluster) sharesDevice(c topology.Chunkserver) bool {
	return slices.ContainsFunc(p.Cluster.Chunkservers, func(other topology.Chunkserver) bool {
		l := other.Location
		return l != nil && !clusterview.DeadDisk(other) && l.Machine == c.Location.Machine && l.Device == c.Location.Device && l.Dir != c.Location.Dir
	})
}

// spaceTitle names the fullest disk of a pool, or the pool if several are as full.
func (g *grouping) spaceTitle(causes alarmList) string {
	state := "full"
	fullest := causes.of(alarm.DiskFull)
	if len(fullest) == 0 {
		state = "nearly full"
		fullest = causes
	}
	if len(fullest) == 1 {
		return fmt.Sprintf("disk %s is %s", g.diskTitles(g.chunkserversOf(fullest))[0], state)
	}
	return fmt.Sprintf("%d disks of pool %s are %s", len(fullest), poolOf(g, fullest[0]), state)
}

// networkTitle names the one disk or gateway that is cut off, if there is only one.
func (g *grouping) networkTitle(causes alarmList) string {
	disks := g.diskTitles(g.chunkserversOf(causes))
	gateways := causes.names("gateway")
	switch {
	case len(disks) == 1 && len(gateways) == 0:
		return fmt.Sprintf("the network to disk %s is partly interrupted", disks[0])
	case len(disks) == 0 && len(gateways) == 1:
		return fmt.Sprintf("gateway %s cannot reach some disks", gateways[0])
	}
	return "the network between the machines is partly interrupted"
}

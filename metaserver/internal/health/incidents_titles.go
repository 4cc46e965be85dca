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

// family is some kinds of causes with a common title.
type family struct {
	kinds kinds
	// only restricts the family to some alarms of those kinds. It may be nil.
	only func(*grouping, *alarmNode) bool
	// key is the same for the causes that are one incident. If it is nil, each is an incident of its own.
	key func(*grouping, *alarmNode) string
	// title begins with a small letter, because it may be the second half of one.
	title func(*grouping, alarmList) string
}

var spaceAlarms = kinds{alarm.DiskFull, alarm.DiskNearlyFull, alarm.DiskFilling}

// families are tried in this order. A cause without a family has the title of its alarm.
var families = []family{
	{kinds: kinds{alarm.MachineDown}, key: together, title: naming("machine", "machine %s is down", "machines %s are down")},
	{kinds: kinds{alarm.Maintenance}, title: naming("machine", "machine %s is in maintenance", "machines %s are in maintenance")},
	{kinds: kinds{alarm.DaemonFailing}, only: isDiskDaemon, title: byDiskID("disk %s does not start", "disks %s do not start")},
	{kinds: kinds{alarm.DaemonFailing}, title: naming("machine", "a daemon on %s keeps failing", "daemons on %s keep failing")},
	{kinds: kinds{alarm.SystemDiskFull, alarm.SystemDiskFilling}, key: together, title: naming("machine",
		"the system disk of %s is running out of space", "the system disks of %s are running out of space")},

	{kinds: kinds{alarm.ChunkserverDown}, key: machineOf, title: naming("chunkserver", "disk %s is offline", "disks %s are offline")},
	{kinds: kinds{alarm.DiskFailed}, key: machineOf, title: byDiskID("disk %s has failed", "disks %s have failed")},
	{kinds: kinds{alarm.DiskMissing}, key: machineOf, title: byDiskID("disk %s is missing", "disks %s are missing")},
	{kinds: kinds{alarm.DiskUnused}, title: byDiskID("disk %s is plugged in, but not in use", "disks %s are plugged in, but not in use")},
	{kinds: kinds{alarm.DriveFailing}, title: byDiskID("disk %s is failing", "disks %s are failing")},
	{kinds: kinds{alarm.DriveWorn}, title: byDiskID("disk %s is worn", "disks %s are worn")},
	{kinds: kinds{alarm.DiskSlow}, key: machineOf, title: naming("chunkserver", "disk %s is slow", "disks %s are slow")},
	{kinds: kinds{alarm.ChunkserverReplaced}, title: naming("chunkserver", "disk %s has lost its data", "disks %s have lost their data")},
	{kinds: spaceAlarms, key: poolOf, title: (*grouping).spaceTitle},
	{kinds: kinds{alarm.CopysetsOversized}, title: naming("pool", "some volumes of pool %s have outgrown their placement", "")},
	{kinds: kinds{alarm.BlocksDamaged}, key: together, title: naming("chunkserver", "disk %s has damaged blocks", "disks %s have damaged blocks")},
	{kinds: kinds{alarm.ReplicaKept}, key: together, title: naming("chunkserver", "disk %s keeps old replicas", "disks %s keep old replicas")},
	{kinds: kinds{alarm.IndexDamaged}, title: naming("chunkserver", "the index of disk %s is damaged", "")},
	{kinds: kinds{alarm.Draining}, key: machineOf, title: naming("chunkserver", "disk %s is being drained", "disks %s are being drained")},
	{kinds: kinds{alarm.DrainStuck}, key: machineOf, title: naming("chunkserver", "the drain of disk %s is stuck", "the drains of disks %s are stuck")},
	{kinds: clockAlarms, key: together, title: (*grouping).clocksTitle},

	{kinds: kinds{alarm.NetworkFault}, key: together, title: (*grouping).networkFaultTitle},
	{kinds: kinds{alarm.Unreached, alarm.Silent, alarm.GatewayCutOff}, key: together, title: (*grouping).networkTitle},
	{kinds: kinds{alarm.GatewayDown, alarm.PortalDown}, only: lacksLink, key: together, title: naming("gateway",
		"gateway %s has lost a link to the hosts' network", "gateways %s have lost links to the hosts' network")},
	{kinds: kinds{alarm.GatewayDown}, title: naming("gateway", "gateway %s is down", "gateways %s are down")},
	{kinds: kinds{alarm.HostWithoutPath}, key: together, title: naming("initiator", "host %s has lost its last path", "hosts %s have lost their last paths")},
	{kinds: kinds{alarm.PathLost}, key: together, title: naming("initiator", "host %s has lost a path", "hosts %s have lost paths")},
	{kinds: kinds{alarm.LoginRefused}, key: together, title: naming("initiator", "host %s cannot log in", "hosts %s cannot log in")},

	{kinds: kinds{alarm.VolumeSalvaged}, title: saying("salvaged volumes need to be accepted")},
	{kinds: kinds{alarm.VolumeLostBlocks}, key: together, title: saying("a salvage has lost blocks")},
	{
		kinds: kinds{
			alarm.VolumeDoubted, alarm.VolumeGone, alarm.VolumeTruncated, alarm.VolumeUnreconciled, alarm.VolumeUnrecorded, alarm.ImportUnknown, alarm.Strays,
			alarm.DeletionUnknown,
		},
		key: together, title: saying("the restored metadata is older than the data on the disks"),
	},
	{kinds: kinds{alarm.VolumeWaits}, key: together, title: saying("the data of some volumes is unavailable")},
	{kinds: kinds{alarm.RepositoryUnreachable}, title: naming("repository", "repository %s cannot be accessed", "")},
	{kinds: kinds{alarm.BackupFailing}, title: naming("volume", "the backups of volume %s are failing", "the backups of volumes %s are failing")},
	{kinds: kinds{alarm.BackupOverdue}, title: naming("volume", "the backup of volume %s is overdue", "the backup of volumes %s is overdue")},
	{kinds: kinds{alarm.MetaserverDown}, title: naming("machine", "the metadata service on %s is down", "")},
	{kinds: kinds{alarm.CertificateEnds}, title: naming("machine", "the certificate of %s expires soon", "")},
	{kinds: kinds{alarm.CertificateEnded}, title: naming("machine", "the certificate of %s is no longer valid", "")},
	{kinds: kinds{alarm.MachineConfig}, title: naming("machine", "the configuration file of %s is invalid", "")},
	{kinds: kinds{alarm.EtcdSilent}, key: together, title: saying("a copy of the cluster's metadata is not responding")},
	{kinds: kinds{alarm.EtcdSlow}, key: together, title: saying("the disk with the cluster's metadata is slow")},
	{kinds: kinds{alarm.EtcdFilling}, key: together, title: saying("the metadata store is nearly full")},
}

// plainTitles replace the titles of alarms that name internals, where those are the cause of an incident.
var plainTitles = map[string]string{
	alarm.NoChunkservers.ID:   "the cluster has no disks",
	alarm.NoCopysets.ID:       "the cluster has too few disks to store volumes",
	alarm.NoQuorum.ID:         "too few replicas of some data are available",
	alarm.CommandsWait.ID:     "commands are not completing, and the cause is not known",
	alarm.SalvageRunning.ID:   "a salvage is running",
	alarm.Degraded.ID:         "some data has too few replicas",
	alarm.ZoneShared.ID:       "some data has several replicas in one zone",
	alarm.WrongPool.ID:        "some data has replicas outside its pool",
	alarm.Surplus.ID:          "some data has more replicas than its pool should have",
	alarm.MoveWaits.ID:        "a replica move is waiting for a disk that is offline",
	alarm.TargetUntold.ID:     "an access revocation has not reached all disks",
	alarm.AccessLate.ID:       "an access revocation has not reached all disks",
	alarm.AccessWaits.ID:      "an access revocation is waiting for disks",
	alarm.DeletionWaits.ID:    "a volume deletion is waiting for disks",
	alarm.EtcdRefuses.ID:      "the metadata store is not accepting changes",
	alarm.EtcdNotRedundant.ID: "the metadata has fewer than three copies",
	alarm.EtcdDenied.ID:       "the metadata store cannot be compacted",
	alarm.EtcdFull.ID:         "the metadata store is full",

	alarm.PoolBelowSetting.ID:    "a pool has fewer replicas than the setting for new pools",
	alarm.ListLacks.ID:           "daemons are not configured with every metadata service",
	alarm.ListLacksActive.ID:     "daemons are not configured with the active metadata service",
	alarm.Young.ID:               "the metadata service has just started or moved",
	alarm.Hindered.ID:            "a standby metadata service cannot take over",
	alarm.StandbyUncertified.ID:  "a standby metadata service has no certificate",
	alarm.LostSecretsAccepted.ID: "a metadata service accepts the loss of all secrets",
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

// title names the causes of an incident.
func (g *grouping) title(causes alarmList) string {
	var clauses []string
	members := map[*family]alarmList{}
	for _, a := range causes {
		f := g.familyOf(a)
		members[f] = append(members[f], a)
	}
	for _, a := range causes {
		switch f := g.familyOf(a); {
		case f == nil:
			clauses = append(clauses, cmp.Or(plainTitles[a.GetId()], uncapital(a.GetTitle())))
		case members[f][0] == a:
			clauses = append(clauses, f.title(g, members[f]))
		}
	}
	return capital(strings.Join(slices.Compact(clauses), ", and "))
}

func saying(title string) func(*grouping, alarmList) string {
	return func(*grouping, alarmList) string { return title }
}

// naming returns a title with the names of the causes' objects of one kind. plural may be empty if there is only ever one.
func naming(object, singular, plural string) func(*grouping, alarmList) string {
	return func(g *grouping, causes alarmList) string {
		names := causes.names(object)
		switch object {
		case "chunkserver":
			names = g.diskTitles(g.chunkserversOf(causes))
		case "initiator":
			names = g.readable(names)
		}
		return fmt.Sprintf(one(len(names), singular, cmp.Or(plural, singular)), enumerate(names, titleNamesMax))
	}
}

// enumerate formats names as "a, b and c", or as "a, b and 3 more" if there are more than limit.
func enumerate(names []string, limit int) string {
	if n := len(names); n > 1 && n <= limit {
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return format.Few(names, limit)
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

// diskTitles names disks as "/dev/sdb on m2". For a chunkserver of an earlier release, only its address is known.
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

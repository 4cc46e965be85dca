package health

import (
	"fmt"
	"maps"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// plainTexts replace the texts of alarms that name internals, or that say more than an incident needs. They have the
// values of the alarm. An empty text leaves it to the title and the impact.
var plainTexts = map[*alarm.Kind]string{
	alarm.MachineDown:     "Machine {machine} was {since}.",
	alarm.Maintenance:     "The replicas of {machine} are not rebuilt before {until}.",
	alarm.ClusterShutdown: "It stops its daemons in a safe order.",
	alarm.UpgradeStopped:  "The upgrade to {version} cannot continue: {cause}.",
	alarm.DaemonFailing:   "On machine {machine}, {service} keeps failing: {cause}.",

	alarm.ChunkserverDown:     "Disk {chunkserver} ({disk}) was {since}.",
	alarm.ChunkserverReplaced: "Disk {successor} has taken the place of disk {chunkserver} ({disk}), without its data.",
	alarm.NoChunkservers:      "",
	alarm.DrainStuck:          "Disk {chunkserver} ({disk}) still has replicas: {cause}.",
	alarm.Draining:            "Disk {chunkserver} ({disk}) still has replicas.",
	alarm.Strays:              "Disk {chunkserver} ({disk}) keeps {count} replicas that are not in the metadata.",
	alarm.DiskFailed:          "Disk {chunkserver} ({drive}) has failed: {cause}.",
	alarm.DiskSlow:            "Disk {chunkserver} ({disk}) is slow: {cause}.",
	alarm.DiskFilling:         "Disk {chunkserver} ({disk}) is {percent} % full.",
	alarm.DiskNearlyFull:      "Disk {chunkserver} ({disk}) is {percent} % full, and will soon reject writes.",
	alarm.DiskFull:            "Disk {chunkserver} ({disk}) rejects writes that need new space: {cause}.",
	alarm.BlocksDamaged:       "Disk {chunkserver} ({disk}) has damaged blocks that no replica could repair: {count}.",
	alarm.ReplicaKept:         "Disk {chunkserver} ({disk}) keeps {count} replicas, because they may have blocks that the others lack: {cause}.",
	alarm.IndexDamaged:        "On disk {chunkserver} ({disk}), {count} chunks cannot be read.",

	alarm.Unreached:       "Disk {chunkserver} is up, but not all daemons reach it at {address}: {cause}.",
	alarm.Silent:          "Some disks are up, but their heartbeats do not arrive. That alone does not stop I/O, but their replicas will be rebuilt elsewhere.",
	alarm.ListLacksActive: "Their list [{list}] lacks {name}, so their heartbeats do not arrive. That alone does not stop I/O.",
	alarm.ListLacks:       "Their list [{list}] lacks {name}. A daemon that restarts while {name} is active may not find it.",
	alarm.GatewayCutOff:   "Commands for some disks cannot pass through gateway {gateway}.",

	alarm.NoCopysets:        "No volume can be created.",
	alarm.NoQuorum:          "Reads and writes of that data wait.",
	alarm.SalvageRunning:    "{done} of {count} parts are done.",
	alarm.SalvageStuck:      "{done} of {count} parts are done.",
	alarm.Degraded:          "Replicas are missing: {risk}.",
	alarm.ZoneShared:        "The loss of such a zone, for example {zone}, may stop I/O.",
	alarm.WrongPool:         "For example, disk {chunkserver} is in pool \"{other}\", and has replicas of pool \"{pool}\".",
	alarm.Surplus:           "Pool \"{pool}\" has a replica count of {count}.",
	alarm.CopysetsOversized: "Parts of them take up to {size}, which is {percent} % of a typical disk.",
	alarm.PoolBelowSetting:  "Pool {pool} has a replica count of {count}. The setting replicas: {replicas} applies only to new pools.",
	alarm.Lagging:           "Data is safe, but one more failure may stop I/O.",
	alarm.MoveWaits:         "Disk {chunkserver} ({disk}) is due to get replicas.",
	alarm.ReplicaOdd:        "A replica that differs from the majority stops serving, and is replaced if enough others remain.",
	alarm.Diverged:          "Some data has two histories, on {disks}. Each may have writes that the other lacks, so both are kept.",
	alarm.ReplicasDiffer:    "No majority shows which replica is correct. Nothing was changed.",

	alarm.VolumeWaits:        "I/O to part of volume {volume} is stalled.",
	alarm.CommandsWait:       "Commands for {volumes} make no progress: {wait}.",
	alarm.VolumeUnreconciled: "After the metadata restore, {volumes} cannot be compared with the disks: {cause}. Snapshots, clones and resizes are refused.",
	alarm.VolumeUnrecorded: "Volumes that are not in the metadata hold {amount} per replica: {ids}. They were created after the metadata backup, " +
		"or are copies that a move has left behind.",
	alarm.TargetUntold:  "Access to volumes of target {target} was revoked, but not all disks can be notified: {cause}.",
	alarm.AccessLate:    "Access to volume {volume} was revoked, but not all disks have been notified: {cause}.",
	alarm.AccessWaits:   "Access to volume {volume} was revoked. Its disks are notified when they are back, and serve nothing until then.",
	alarm.DeletionWaits: "Volume {volume} was deleted. Its space is freed when its disks are back.",
	alarm.BackupOverdue: "The scheduled backup of {volumes} to repository {repository} is overdue. {last}. {cause}.",

	alarm.Young:               "It became active {age} ago, and cannot tell yet which machines are down.",
	alarm.MetaserverDown:      "It cannot take over if the active one fails.",
	alarm.Hindered:            "The metadata service {name} cannot take over: {cause}.",
	alarm.RecordsLost:         "This cluster is new and empty, but disks of cluster {cluster} are connecting to it.",
	alarm.EtcdSilent:          "The metadata store {member} is not responding.",
	alarm.EtcdSlow:            "The metadata store {member} is slow: {measured}. Administration, reservations and the first I/O of a new host take longer.",
	alarm.EtcdNotRedundant:    "Administration stops if {machines} fails.",
	alarm.EtcdFilling:         "The store at {address} takes {size} MiB, {used} MiB of them in use, of a quota of {quota} MiB.",
	alarm.EtcdDenied:          "The cluster's user lacks the role root there, so the store grows until it refuses every change.",
	alarm.EtcdFull:            "Nothing can be created or changed, and a host that uses a gateway for the first time has to wait.",
	alarm.AuditFilling:        "It is {percent} % full, and the entries of {caller} take {share} %. A caller with more than the free space cannot make changes.",
	alarm.LostSecretsAccepted: "The metadata service {name} has the setting accept-lost-secrets.",
	alarm.StandbyUncertified:  "The metadata service {name} ({address}) has not presented a certificate for its role.",
}

// replicaCauses are the alarms whose cause is the cluster's own description of some replicas, without a user's paths. An
// incident omits such a cause if it names internals.
var replicaCauses = kinds{alarm.DrainStuck, alarm.ReplicaKept, alarm.VolumeUnreconciled, alarm.TargetUntold, alarm.AccessLate}

// withoutCause removes the cause from a text.
var withoutCause = strings.NewReplacer(": {cause}", "", " {cause}.", "")

// text returns what the causes of an incident say. Only the first error is quoted, and only in short.
func (g *grouping) text(causes alarmList) string {
	if causes.has(clockAlarms...) {
		return g.clocksText(causes)
	}
	var sentences []string
	quoted := false
	shown, omitted := fewOfEach(causes)
	for _, a := range shown {
		text, replaced := plainTexts[a.raised.Kind]
		if !replaced {
			text = a.raised.Kind.Text
		}
		values := g.plainValues(a)
		if quoted || values["cause"] == "" {
			text = withoutCause.Replace(text)
		}
		quoted = quoted || strings.Contains(text, "{cause}")
		if text != "" {
			sentences = append(sentences, action.Words(text).Fill(values).Plain())
		}
	}
	if omitted > 0 {
		sentences = append(sentences, fmt.Sprintf("There %s %d more like that.", one(omitted, "is", "are"), omitted))
	}
	return strings.ReplaceAll(strings.Join(sentences, " "), "?.", "?") // a cause may be a question
}

// plainValues returns the values of an alarm with a short cause, and with the place of its disk.
func (g *grouping) plainValues(a *alarmNode) alarm.With {
	values := alarm.With{}
	maps.Copy(values, a.raised.With)
	cause, _ := values["cause"].(string)
	values["cause"] = apistate.ShortCause(cause)
	if a.is(replicaCauses...) && apistate.Internal(apistate.ShortCause(cause)) != "" {
		values["cause"] = ""
	}
	if c, known := g.Servers[chunkserverOf(a)]; known {
		switch {
		case a.is(alarm.DiskFailed) && c.Up:
			values["cause"] = apistate.DiskCause(cause)
		case a.is(alarm.DiskFull):
			values["cause"] = apistate.DiskCause(g.fullBelow()[c.ID])
		}
		values["disk"] = c.Address
		if c.Location != nil {
			values["disk"] = c.Location.String()
		}
		if values["drive"] == nil {
			values["drive"] = g.driveName(c)
		}
	}
	return values
}

package alarm

import (
	"fmt"
	"slices"
)

// subjectKeys are the keys of With that can name what an alarm is about. The first that an alarm has is its subject.
var subjectKeys = []string{"chunkserver", "gateway", "initiator", "volume", "target", "pool", "copyset", machineKey}

// clusterWide are the kinds that are raised at most once. The objects that they name are only examples.
var clusterWide = []*Kind{Degraded, Lagging, ZoneShared, WrongPool, Surplus, VolumeUnreconciled}

// Subject returns what the alarm is about, such as "chunkserver 3" or "volume db", or "" for the whole cluster. It
// distinguishes the alarms of one kind, and does not change while an alarm is raised.
func (a Alarm) Subject() string {
	switch a.Kind {
	case DaemonFailing:
		return a.fill("{daemon} on {machine}")
	case MetaserverDown, Hindered, StandbyUncertified, LostSecretsAccepted, ListLacks, ListLacksActive:
		return a.fill("metaserver {name}")
	case EtcdSilent, EtcdSlow:
		return a.fill("etcd member {member}")
	case EtcdFilling:
		return a.fill("etcd member at {address}")
	case PathMoves:
		return a.fill("initiator {initiator}, volume {volume}")
	case ScheduleFails, BackupFailing, BackupOverdue, StandbyFailing, StandbyBehind:
		return a.fill("volume {volumes}")
	case RepositoryUnreachable, RepositoryUnclaimed, WorkerStalled, BackupDamaged:
		return a.fill("repository {repository}")
	case TokenEnds, TokenEnded:
		return a.fill("user {user}")
	case ChannelFailing:
		return a.fill("channel {channel}")
	}
	if slices.Contains(clusterWide, a.Kind) {
		return ""
	}
	for _, key := range subjectKeys {
		if v, ok := a.With[key]; ok {
			return fmt.Sprint(key, " ", v)
		}
	}
	return ""
}

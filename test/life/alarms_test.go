package life

import (
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

const (
	// lingerMax is how long the alarm about a daemon may outlast its outage.
	lingerMax = 10 * time.Second
	// calmMax is how long an alarm that is based on measurements or retries may outlast its fault.
	calmMax = 2 * time.Minute
	// pathMovesWindow is the time in which the alarm path-moves counts the moves of a path.
	pathMovesWindow = 10 * time.Minute
)

// checkAlarms checks that each alarm is explained by a fault.
func (l *life) checkAlarms(status *metav1.ClusterStatusReply) {
	for _, a := range status.GetAlarms() {
		if !l.explains(a) {
			violated("status", "the alarm %s is false: %s", a.GetId(), a.GetText())
		}
	}
}

func recent(t time.Time) bool { return time.Since(t) < noticeMax }

func lately(times ...time.Time) bool { return time.Since(latest(times...)) < calmMax }

// unsettled reports whether one of the times is after the cluster was last settled.
func (l *life) unsettled(times ...time.Time) bool { return latest(times...).After(l.settled) }

// explains reports whether the condition of an alarm in docs/reference/alarms.md can hold. No fault of this test causes
// the alarms that it does not name.
func (l *life) explains(a *metav1.Alarm) bool {
	daemons, lost := l.subjects(a)
	switch a.GetId() {
	case "token-ends", "token-ended": // a clock that is ahead ends other tokens too
		return l.counts["expire-token"] > 0

	// Daemons and the network.
	case "chunkserver-down", "gateway-down", "machine-down":
		return lost || slices.ContainsFunc(daemons, l.hadTrouble) || recent(l.obscured)
	case "metaserver-down": // or cannot reach etcd
		return slices.ContainsFunc(daemons, l.hadTrouble) || recent(l.etcdTroubled)
	case "metaserver-young":
		return l.anyHadTrouble("meta-") || recent(l.etcdTroubled) || recent(l.unmanaged.end) || l.movedToWitness() || recent(l.differed)
	case "metaserver-hindered", "standby-uncertified":
		return recent(l.networkCut) || recent(l.etcdTroubled)
	case "no-worker":
		return l.anyHadTrouble("worker-") || recent(l.obscured)
	case "no-gateway":
		return recent(l.gatewaysLost) || recent(l.obscured) || recent(l.unmanaged.end)
	case "portal-down":
		return recent(l.gatewayCut)
	case "path-lost", "host-without-path": // a path that has timed out stays lost until the host logs in again
		return l.unsettled(l.networkCut) || l.anyHadTrouble("gateway-")
	case "path-moves": // a host with one session alternates between the gateways while its commands time out
		return time.Since(l.quorumLost) < pathMovesWindow
	case "chunkserver-silent", "gateway-cut-off", "chunkserver-unreached":
		return recent(l.networkCut) || l.anyHadTrouble("") || recent(l.etcdTroubled)
	case "network-fault":
		return lately(l.networkCut) || l.anyHadTrouble("")
	case "etcd-member-down": // also for a metaserver that stays active over a half-broken link
		return lately(l.etcdTroubled) || recent(l.obscured)
	case "etcd-slow", "etcd-refuses":
		return lately(l.etcdTroubled)
	case "chunkserver-clock", "gateway-clock", "machine-clock", "metaserver-clock": // the reports of a step arrive one by one
		return recent(l.differed) || recent(l.stepped)
	case "certificate-ended", "certificate-ends": // until it is renewed
		return l.hadClockMonthsOff()

	// Disks.
	case "disk-failed", "disk-slow": // a disk that does not respond counts as failed
		return lost || l.hadDiskFault(daemons, func(d *disk) time.Time { return d.faulty })
	case "disk-filling", "disk-nearly-full", "disk-full":
		return lost || lately(l.crowded) || l.hadDiskFault(daemons, func(d *disk) time.Time { return d.filled })
	case "pool-filling", "pool-too-full-to-heal", "copysets-oversized":
		return lately(l.crowded, l.filled)
	case "system-disk-filling", "system-disk-full":
		_, filled := l.systemDisks[a.GetMachine()]
		return filled
	case "blocks-damaged", "replica-kept":
		return l.everDamaged || l.unsettled(l.readErrors) || lately(l.readErrors)
	case "no-chunkservers", "no-copysets": // a salvage removes the lost ones
		return l.losses > 0 && l.salvaged
	case "chunkserver-replaced":
		return lost

	// Copysets.
	case "no-quorum", "volume-waits", "volumes-wait":
		return l.mayLackQuorum(noticeMax)
	case "commands-wait":
		return l.haveWaited(a)
	case "target-untold", "access-late", "access-waits", "deletion-waits":
		return l.mayLackQuorum(calmMax)
	case "copysets-degraded":
		return l.mayLackReplicas() || l.mayDelayReturn()
	case "replicas-lagging", "move-waits":
		return l.mayLackReplicas()
	case "drain-running", "drain-stuck":
		return l.drained
	case "zone-shared":
		return l.rezoned
	case "no-redundancy", "pool-growing", "pool-below-setting", "surplus-replicas":
		return l.replicasEverMin == 1 || l.replicasEverMin == 2 && !l.reconfigured.IsZero()

	// Disasters.
	case "salvage-running", "salvage-stuck", "volume-salvaged":
		return l.salvaged && l.unsettled(l.lastSalvage, l.restoredAt, l.undeleted)
	case "volume-lost-blocks", "volumes-lost-blocks": // a rollback or a clone can bring back the losses of an earlier period
		return slices.ContainsFunc(l.seen.volumes, l.mayBeUnreadable)
	case "stray-replicas", "volume-doubted", "volume-gone", "volume-unreconciled", "volume-unrecorded", "volume-truncated", "import-unknown",
		"deletion-unknown", "hosts-suspended":
		return l.restored && l.unsettled(l.restoredAt, l.undeleted)

	// Work.
	case "work-stuck", "more-work-stuck": // a move also waits for gateways
		return l.mayHinderWork() || l.anyHadTrouble("gateway-") || lately(l.networkCut)
	case "schedule-fails", "schedules-fail":
		return l.mayHinderWork()
	case "repository-unreachable":
		return lately(l.repositoryTroubled)
	case "backup-failing", "backup-overdue": // they last until the next attempt has succeeded
		return l.mayHinderWork() || l.spoiled || l.unsettled(l.repositoryTroubled, l.quorumLost, l.networkCut, l.troubled["worker-1"], l.slowed)
	case "backup-damaged":
		return l.spoiled
	}
	return false
}

// mayLackQuorum reports whether a copyset may have been without a leader that the metaserver reaches, within some time.
func (l *life) mayLackQuorum(within time.Duration) bool {
	// An election takes several syncs, and a new metaserver has yet to hear of the leaders. A replica stops if another
	// program takes the space for the entries that it has accepted, or if no replica can read a block that an entry needs.
	takingOver := when(l.replicasMin == 2, l.takingOver)
	return time.Since(latest(l.quorumLost, takingOver, l.restartedAlone, l.readsFailed, l.filled, l.slowed, l.obscured, l.unmanaged.end)) < within
}

// mayLackReplicas reports whether a replica may be down, behind, or not yet rebuilt.
func (l *life) mayLackReplicas() bool {
	rebuilding := l.losses > 0 || l.unsettled(l.reconfigured, l.restoredAt, l.diskFailed)
	// A replica that is behind needs space and readable blocks to catch up.
	hindered := l.unsettled(l.filled, l.crowded, l.readErrors) || len(l.damaged) > 0 && len(l.hit) > 0
	return l.anyHadTrouble("chunkserver-") || rebuilding || hindered || lately(l.slowed) || recent(l.obscured) || recent(l.unmanaged.end)
}

// mayHinderWork reports whether snapshots and copies may fail.
func (l *life) mayHinderWork() bool {
	return l.mayLackQuorum(calmMax) || l.everDamaged || l.unsettled(l.filled, l.crowded, l.readErrors, l.restoredAt, l.lastSalvage)
}

// hadTrouble reports whether a daemon has a fault, or had one so recently that its alarm may linger.
func (l *life) hadTrouble(d *testcluster.Daemon) bool {
	return time.Since(l.troubled[d.Name]) < lingerMax
}

// anyHadTrouble is hadTrouble for the daemons whose names have a prefix.
func (l *life) anyHadTrouble(prefix string) bool {
	return slices.ContainsFunc(l.cluster.Daemons(), func(d *testcluster.Daemon) bool { return strings.HasPrefix(d.Name, prefix) && l.hadTrouble(d) })
}

// hadDiskFault reports whether one of the daemons is a chunkserver whose disk has had a fault lately. last returns its time.
func (l *life) hadDiskFault(daemons []*testcluster.Daemon, last func(*disk) time.Time) bool {
	return slices.ContainsFunc(daemons, func(d *testcluster.Daemon) bool {
		s := l.chunkserver(d.Name)
		// A chunkserver that is down or cut off cannot report that its fault has ended.
		return s != nil && !last(l.diskOf(s)).IsZero() && (time.Since(last(l.diskOf(s))) < calmMax || l.hadTrouble(d))
	})
}

// mayBeUnreadable reports whether the model allows a volume to have lost blocks.
func (l *life) mayBeUnreadable(listed *metav1.Volume) bool {
	for _, stamps := range l.volumes[listed.GetId()].now() {
		if slices.Contains(stamps, unreadable) {
			return true
		}
	}
	return false
}

// subjects returns the daemons that an alarm is about, and reports whether it is about a disk that has been destroyed.
func (l *life) subjects(a *metav1.Alarm) (daemons []*testcluster.Daemon, lost bool) {
	for _, o := range a.GetObjects() {
		if o.GetKind() == "chunkserver" {
			id, _ := strconv.ParseUint(o.GetName(), 10, 64)
			d := l.diskWithID(id)
			if d == nil {
				lost = true
				continue
			}
			daemons = append(daemons, d.server.Daemon)
		}
		daemons = append(daemons, those(l.cluster.Daemons(), func(d *testcluster.Daemon) bool {
			return d.Name == o.GetName() || a.GetId() == "machine-down" && d.Machine.Name == o.GetName()
		})...)
	}
	return daemons, lost
}

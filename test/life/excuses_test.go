package life

import (
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// This file has all reasons for which a host's command may wait or fail. Each names its place in the manual.

const (
	// pauseMax is the longest pause after a fault, or after its end, in docs/reliability.md, "Faults and their effects".
	pauseMax = 10 * time.Second
	// hostTimeout is the time in which a host with one session gives up a command, and then a login, at a gateway that does not respond.
	hostTimeout = 35 * time.Second
	// checkpointWait is how long an overwrite on a full disk waits for space before it may fail, and overwriteMax how long
	// it may wait at all: see docs/maintenance.md, "Full disks".
	checkpointWait, overwriteMax = 20 * time.Second, 2 * time.Minute
)

// stall is a state in which commands wait for as long as it lasts.
type stall struct {
	manual string
	// last returns the last time at which it may have applied to an operation, or zero.
	last func(l *life, o *operation) time.Time
}

var stalls = []stall{
	{`reliability.md: "a copyset loses its majority"`, func(l *life, _ *operation) time.Time { return l.quorumLost }},
	{`reliability.md: "all chunkservers restart while the metaservers and etcd are down"; two-replicas.md: any one`, func(l *life, _ *operation) time.Time {
		return l.restartedAlone
	}},
	{`reference/alarms.md: no-gateway`, func(l *life, _ *operation) time.Time { return l.gatewaysLost }},
	{`reliability.md: "administration and reservation changes wait"`, func(l *life, o *operation) time.Time {
		return when(o.isReservation(), l.unmanaged.end)
	}},
	{`troubleshooting.md, "No metaserver is active": the first command at another gateway waits`, func(l *life, o *operation) time.Time {
		return when(l.isNewAtGateway(o), l.unmanaged.end)
	}},
	{`troubleshooting.md, "No metaserver is active": the metaservers fail within seconds of a metadata restore`, func(l *life, _ *operation) time.Time {
		return l.unmanaged.learned(l.restoredAt)
	}},
	{`reliability.md: "A gateway that cannot reach a metaserver"`, func(l *life, o *operation) time.Time {
		return l.unmanaged.learned(o.volume.accessChanged)
	}},
	{`reliability.md: "A gateway that cannot reach a metaserver" does not learn where replicas have moved`, func(l *life, _ *operation) time.Time {
		return l.unmanaged.learned(l.votersUnknown)
	}},
	{`volumes.md, "Move a volume": hosts wait for the next metaserver if one fails during the switch`, func(l *life, o *operation) time.Time {
		return when(o.volume.moving.After(l.unmanaged.start.Add(-lookEvery)), l.unmanaged.learned(o.volume.moving))
	}},
	{`disaster-recovery.md, "After a restore": hosts wait if they could get wrong data`, func(l *life, o *operation) time.Time {
		return when(o.volume.outdated || len(l.hit) > 0 || l.networkCut.After(l.settled), l.unmanaged.learned(o.volume.reconciling))
	}},
	{`maintenance.md, "Full disks": another program has taken the last free blocks`, func(l *life, _ *operation) time.Time { return l.filled }},
	{`hosts.md, "A host is refused": the host is not bound`, (*life).lastBarred},
	{`disaster-recovery.md, "After a restore", and reference/operations.md, "Rollback": the volume awaits its acceptance, or a rollback`, (*life).lastUnusable},
}

// delay is a fault that makes commands take longer, but not without a limit.
type delay struct {
	manual string
	extra  func(l *life, o *operation) time.Duration
}

var delays = []delay{
	{`reliability.md: "a gateway hangs" costs the timeout of a host with one path`, func(l *life, o *operation) time.Duration {
		return when(!o.host.isMultipath() && l.gatewayCut.After(o.start), hostTimeout)
	}},
	{`linux.md, "Timeouts": a path that has failed returns with its next check`, func(l *life, o *operation) time.Duration {
		return when(o.host.isMultipath() && latest(l.gatewaysLost, l.quorumLost).After(o.start), testcluster.PathReturnMax)
	}},
	{`reliability.md, "Half-broken networks": a multipath host may pause for 15 s`, func(l *life, o *operation) time.Duration {
		return when(o.host.isMultipath() && latest(l.gatewayCut, l.networkCut).After(o.start), 5*time.Second)
	}},
	{`linux.md, "Multipath settings": "A path that loses many packets"`, func(l *life, o *operation) time.Duration {
		return when(l.lossy.After(o.start), 25*time.Second)
	}},
	{`reference/scsi.md, "Reservations": PREEMPT AND ABORT ends commands without a status`, func(_ *life, o *operation) time.Duration {
		return when(!o.host.aborted.Before(o.start), hostTimeout)
	}},
	{`reliability.md, "all disks are slow": five syncs for a write, and three or more for an election`, func(l *life, o *operation) time.Duration {
		return when(l.slowed.After(o.start), 12*l.slowestSync)
	}},
	{`maintenance.md, "Full disks": writes wait for checkpoints`, func(l *life, o *operation) time.Duration {
		return when(o.change != nil && latest(l.filled, l.crowded).After(o.start), overwriteMax)
	}},
}

// refusals are the reasons for which a command may fail.
var refusals = []struct {
	manual  string
	applies func(l *life, o *operation) bool
}{
	{`hosts.md, "A host is refused": the host is not bound`, func(l *life, o *operation) bool {
		return !isNoSpace(o.err) && !isMediumError(o.err) && !l.lastBarred(o).Before(o.start)
	}},
	{`reference/scsi.md, "Reservations"`, func(l *life, o *operation) bool {
		excluded := o.host.unregistered || !l.unmanaged.learned(o.host.registered).Before(o.start)
		// The other host may be the holder, and the retry of a preemption finds no key.
		pointless := o.kind == opReserve || o.isReservation() && len(o.attempts()) > 1
		return isConflict(o.err) && o.kind != opRead && o.kind != opReadKeys && (excluded || pointless)
	}},
	{`disaster-recovery.md, "When a majority of the disks is lost" and "After a restore": the volume awaits its acceptance`, func(l *life, o *operation) bool {
		return !isNoSpace(o.err) && !l.lastUnusable(o).Before(o.start)
	}},
	{`snapshots.md, "Lost blocks", and troubleshooting.md, "Blocks without a good copy"`, func(l *life, o *operation) bool {
		if !isMediumError(o.err) || o.kind != opExchange {
			return false
		}
		return l.mayFail(o.first, o.possible().at(o.first)) || !l.readsFailed.Before(o.start)
	}},
	{`maintenance.md, "Full disks": writing to new or shared blocks fails`, func(l *life, o *operation) bool {
		return l.isRefusedOnFullDisk(o) && o.kind == opWrite && !o.volume.isOverwrite(o.change, l.lastShared(o.volume))
	}},
	{`maintenance.md, "Full disks": overwrites fail if checkpoints free too little for 20 s`, func(l *life, o *operation) bool {
		return l.isRefusedOnFullDisk(o) && o.kind == opWrite && o.end.Sub(o.start) >= checkpointWait
	}},
	{`maintenance.md, "Full disks": another program has taken the last free blocks`, func(l *life, o *operation) bool {
		return isNoSpace(o.err) && o.kind != opUnmap && l.filled.Add(pauseMax).After(o.start)
	}},
	{`volumes.md, "Leave a full pool": without a metaserver, a move keeps its space`, func(l *life, o *operation) bool {
		return l.isRefusedOnFullDisk(o) && o.kind == opWrite && o.volume.moving.After(l.unmanaged.start) && recent(l.unmanaged.end)
	}},
}

// when returns a value if a condition holds, and otherwise zero.
func when[T any](condition bool, value T) (zero T) {
	if condition {
		return value
	}
	return zero
}

// checkWait checks that an operation was entitled to wait until a time.
func (l *life) checkWait(o *operation, until time.Time) {
	if until.Sub(o.start) <= pauseMax {
		return
	}
	since := latest(o.start, l.changed)
	if split := o.split.Load(); split != nil { // each command with a damaged block waits for a repair of its own
		since = latest(since, *split)
	}
	for _, s := range stalls {
		since = latest(since, s.last(l, o))
	}
	limit := pauseMax
	for _, d := range delays {
		limit += d.extra(l, o)
	}
	if until.Sub(since) <= limit {
		return
	}
	violated("data", "%v has waited until %s, which is %v longer than the faults allow\nits attempts: %v\n%s",
		o, clock(until), (until.Sub(since) - limit).Round(time.Millisecond), o.attempts(), l.describe())
}

func (l *life) checkRefusal(o *operation) {
	for _, r := range refusals {
		if r.applies(l, o) {
			return
		}
	}
	violated("data", "%v has failed at %s, although no fault allows that: %v\n%s", o, clock(o.end), o.err, l.describe())
}

// lastBarred returns the last time at which a gateway may have believed that an operation's host is not bound.
func (l *life) lastBarred(o *operation) time.Time {
	if o.host.unbound || !o.host.bound {
		return time.Now()
	}
	return l.unmanaged.learned(o.host.barred)
}

// lastUnusable returns the last time at which a gateway may have withheld an operation's volume from all hosts.
func (l *life) lastUnusable(o *operation) time.Time {
	if isWithheld(o.volume.listed) {
		return time.Now()
	}
	return l.unmanaged.learned(o.volume.unusable)
}

// isWithheld reports whether a volume refuses its hosts.
func isWithheld(v *metav1.Volume) bool {
	return !isUsable(v) && v.GetState() != metav1.VolumeState_VOLUME_STATE_RECONCILING
}

// isNewAtGateway reports whether an operation has gone to a gateway that has not served its host since it was started.
func (l *life) isNewAtGateway(o *operation) bool {
	return slices.ContainsFunc(l.cluster.Gateways, func(g *testcluster.Gateway) bool {
		return slices.Contains(o.attempts(), g.Address) && !o.host.served[g.Address].After(latest(l.stopped[g.Name], o.host.barred))
	})
}

func (l *life) isRefusedOnFullDisk(o *operation) bool {
	return isNoSpace(o.err) && latest(l.filled, l.crowded).Add(pauseMax).After(o.start)
}

// lastShared returns the last time at which a snapshot or a base may have got all blocks of a volume.
func (l *life) lastShared(v *volume) time.Time {
	scheduled := slices.ContainsFunc(l.seen.schedules, func(s *metav1.Schedule) bool { return slices.Contains(s.GetVolumes(), v.name()) })
	if scheduled {
		return time.Now()
	}
	last := v.snapshotted
	for _, s := range v.snapshots {
		last = latest(last, s.to)
	}
	return last
}

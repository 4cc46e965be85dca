package life

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// The administrator does what the incidents of the status say, and nothing else.
// Only the machine room tells whether a disk is lost.

const (
	// repairMax is how long the status may stay unhealthy while it asks for nothing that can be done. It is longer than
	// the longest pause between two attempts of a scheduled backup.
	repairMax = 7 * time.Minute
	// remediesMax is the number of remedies after which more of them are not expected to help.
	remediesMax = 40
	// chunkserversMax limits the disks that remedies may ask for.
	chunkserversMax = 12
	// steady is how long after a fault or a repair the administrator trusts the status. It exceeds down-after.
	steady = 7 * time.Second
	// checking is the time that a person needs for what a remedy asks to do or check first.
	checking = 65 * time.Second
)

// repair follows the remedies until the status is healthy, and that is true.
func (l *life) repair() {
	acted := time.Now()
	for remedies := 0; ; time.Sleep(max(lookEvery/2, time.Since(acted)/20)) {
		if l.remedy() {
			acted = time.Now()
			remedies++
		} else if time.Since(l.changed) >= steady && l.isTrulyHealthy() {
			return
		}
		if remedies > remediesMax || time.Since(acted) > repairMax {
			violated("remedies", "%d remedies and %v of waiting do not end in a healthy cluster; the alarms are %v (error: %v)\n%s",
				remedies, time.Since(acted).Round(time.Minute), alarmIDs(l.seen.status), l.look(), l.describe())
		}
	}
}

func alarmIDs(status *metav1.ClusterStatusReply) (ids []string) {
	for _, a := range status.GetAlarms() {
		ids = append(ids, a.GetId())
	}
	return slices.Compact(slices.Sorted(slices.Values(ids)))
}

// remedy follows the first remedy that can be followed, and reports whether there was one. Remedies that bring
// something back come first.
func (l *life) remedy() bool {
	if l.look() != nil {
		return l.reviveMetadata()
	}
	l.checkImpact()
	incidents := l.seen.status.GetIncidents()
	alarms := shownAlarms(l.seen.status)
	if slices.ContainsFunc(alarms, l.bringBack) {
		return true
	}
	if time.Since(l.changed) < steady {
		return false
	}
	return slices.ContainsFunc(incidents, l.runActions) || slices.ContainsFunc(alarms, l.followWords)
}

// act runs a step for the sake of an alarm.
func (l *life) act(why, format string, args ...any) bool {
	line := fmt.Sprintf(format, args...)
	l.note("%s: %s", why, line)
	l.do(line)
	return true
}

var metadataCopy = regexp.MustCompile(`metadata backup from (\S+ \S+) UTC: (\S+)\. `)

// reviveMetadata is the remedy for a status that does not respond.
func (l *life) reviveMetadata() bool {
	const why = "no status"
	if !l.cluster.Etcd.Running() {
		return l.act(why, "start etcd")
	}
	if l.cutOff["etcd"] {
		return l.act(why, "heal")
	}
	// A metaserver needs a few seconds to find out that etcd is empty.
	if l.metadataLost && (l.restoreAsTold(why) || time.Since(l.changed) < noticeMax) {
		return !l.metadataLost
	}
	return slices.ContainsFunc(l.cluster.Metaservers, func(m *testcluster.Metaserver) bool { return l.revive(why, m.Daemon) })
}

// restoreAsTold restores the metadata if the status says that etcd has none.
func (l *life) restoreAsTold(why string) bool {
	named := metadataCopy.FindStringSubmatch(l.run("ashlar cluster status").Stderr)
	if named == nil {
		return false
	}
	file := l.restoreFrom
	if _, err := os.Stat(file); err != nil {
		file = named[2]
		shown, _ := time.Parse(time.DateTime, named[1])
		l.saved[file] = time.UnixMilli(l.trueTime(shown.UnixMilli()))
	}
	l.note("%s: restoring %s", why, file)
	l.metadataLost = l.do("ashlar recover --yes --metadata-file "+file+" --older").Err != nil
	l.restoreFrom = ""
	l.changed = time.Now()
	return true
}

// revive does one thing for a daemon that is cut off or down. One that exits because of its disk says so.
func (l *life) revive(why string, d *testcluster.Daemon) bool {
	switch {
	case errors.Is(d.Err(), syscall.EIO) && l.diskOf(l.chunkserver(d.Name)).failed:
		return l.act(why, "disk %s repair", d.Name)
	case l.cutOff[d.Name]:
		return l.act(why, "heal")
	case !d.Running():
		return l.act(why, "start %s", d.Name)
	}
	return false
}

// bringBack repairs what an alarm is about, where that needs no ashlar command and gives up nothing.
func (l *life) bringBack(a *metav1.Alarm) bool {
	id := a.GetId()
	daemons, _ := l.subjects(a)
	switch id {
	case "chunkserver-down", "gateway-down", "metaserver-down":
		return slices.ContainsFunc(daemons, func(d *testcluster.Daemon) bool { return l.revive(id, d) })
	case "machine-down":
		return slices.ContainsFunc(daemons, func(d *testcluster.Daemon) bool { return !l.hasEmptyDisk(d) && l.revive(id, d) })
	case "stray-replicas": // "Bring all disks online": one of two replicas has no leader that could report its copyset
		return l.cluster.Replicas() == 2 && slices.ContainsFunc(l.cluster.Chunkservers, func(s *testcluster.Chunkserver) bool {
			return !l.hasEmptyDisk(s.Daemon) && l.revive(id, s.Daemon)
		})
	case "no-worker":
		return slices.ContainsFunc(l.cluster.Workers, func(w *testcluster.Worker) bool { return l.revive(id, w.Daemon) })
	case "network-fault", "chunkserver-silent", "chunkserver-unreached", "gateway-cut-off", "replicas-lagging", "copysets-degraded",
		"no-quorum", "metaserver-hindered", "standby-uncertified", "path-lost", "host-without-path":
		return len(l.cutOff) > 0 && l.act(id, "heal")
	case "system-disk-filling", "system-disk-full":
		return l.systemDisks[a.GetMachine()] && l.act(id, "system-disk %s 0", a.GetMachine())
	case "chunkserver-clock", "gateway-clock", "machine-clock", "metaserver-clock", "certificate-ended", "certificate-ends":
		return l.correctClocks(id)
	case "etcd-slow":
		return l.slowEtcd && l.act(id, "slow-etcd 0s")
	case "repository-unreachable", "backup-failing", "backup-overdue":
		away := l.repositoryAway
		l.setRepositoryAway(false)
		return away || l.repairBucket() || l.reconnectNamed(a)
	}
	for _, daemon := range daemons {
		s := l.chunkserver(daemon.Name)
		if s == nil {
			continue
		}
		switch d := l.diskOf(s); {
		case id == "disk-slow" && d.slow:
			return l.act(id, "disk %s slow 0s", s.Name)
		case d.full && slices.Contains([]string{"disk-filling", "disk-nearly-full", "disk-full"}, id):
			return l.act(id, "disk %s unfill", s.Name)
		case d.readErrors && (id == "blocks-damaged" || id == "replica-kept" || id == "drain-stuck"):
			return l.act(id, "disk %s repair", s.Name)
		case id == "disk-failed" && d.failed:
			return l.act(id, "disk %s repair", s.Name) && l.act(id, "stop %s", s.Name) && l.act(id, "start %s", s.Name)
		}
	}
	return false
}

// reconnectNamed repairs the network if the text of an alarm has the address of a chunkserver that is cut off.
// If only a worker cannot reach a chunkserver, the error of its job is the only sign of that.
func (l *life) reconnectNamed(a *metav1.Alarm) bool {
	for _, s := range l.cluster.Chunkservers {
		if l.cutOff[s.Name] && strings.Contains(a.GetText(), s.Address) {
			return l.act(a.GetId(), "heal")
		}
	}
	return false
}

// hasEmptyDisk reports whether a daemon is a chunkserver whose lost disk nobody has replaced yet.
func (l *life) hasEmptyDisk(d *testcluster.Daemon) bool {
	s := l.chunkserver(d.Name)
	return s != nil && !s.Running() && l.diskOf(s).id == 0
}

// runActions runs the first command of an incident that applies, and changes something.
func (l *life) runActions(a *metav1.Incident) bool {
	for _, action := range a.GetActions() {
		line := "ashlar " + action.GetCommand() + " " + strings.Join(action.GetArguments(), " ")
		switch {
		case action.GetIncomplete() || action.GetMachine() != "" || !l.applies(action):
		case action.GetCommand() == "machine token": // followWords adds the machine
		case action.GetCommand() == "cluster salvage":
			if l.planAndSalvage(a.GetId(), line) {
				return true
			}
		case action.GetCommand() == "volume delete":
			for _, command := range l.releaseCommands(action.GetArguments()[0]) {
				l.act(a.GetId(), "ashlar %s", command)
			}
			return l.act(a.GetId(), "%s", line)
		case action.GetCommand() == "disk remove":
			return l.drainAll(a)
		case action.GetChanges():
			if action.GetCondition() == "checked" && len(l.seen.schedules) > 0 { // only a schedule would act meanwhile
				l.pause(checking)
			}
			return l.act(a.GetId(), "%s", line)
		}
	}
	return false
}

// drainAll runs all removals of disks of an incident that apply. One alone may change nothing, and then stays in the remedy.
func (l *life) drainAll(a *metav1.Incident) (acted bool) {
	for _, action := range a.GetActions() {
		if action.GetCommand() == "disk remove" && !action.GetIncomplete() && l.applies(action) {
			acted = l.act(a.GetId(), "ashlar disk remove %s --no-wait --yes", strings.Join(action.GetArguments(), " "))
		}
	}
	return acted
}

var widerSalvage = regexp.MustCompile(`ashlar cluster salvage --lost ([\d,]*\d)`)

// planAndSalvage prints a plan, and applies it. A plan that is refused may name more chunkservers.
func (l *life) planAndSalvage(why, line string) bool {
	plan := l.run("%s", line)
	if plan.Err == nil {
		return l.act(why, "%s --apply --yes", line)
	}
	l.note("%s: %s is refused: %s", why, line, plan.Stderr)
	wider := widerSalvage.FindStringSubmatch(plan.Output)
	return wider != nil && len(wider[0]) > len(line) && l.areLost(wider[1]) && l.planAndSalvage(why, wider[0])
}

// areLost reports whether the disks of chunkservers are destroyed. Commas separate their ids.
func (l *life) areLost(ids string) bool {
	return !slices.ContainsFunc(strings.Split(ids, ","), func(id string) bool { return l.diskWithID(uint64(number(id))) != nil })
}

// applies reports whether the condition of an action holds.
func (l *life) applies(action *metav1.Action) bool {
	switch action.GetCondition() {
	case "":
		return true
	case "checked":
		return action.GetCommand() == "volume accept" || action.GetCommand() == "volume purge"
	case "lost":
		if action.GetCommand() == "disk remove" {
			return l.areLost(action.GetArguments()[0])
		}
		return action.GetCommand() == "cluster salvage" && l.areLost(action.GetArguments()[len(action.GetArguments())-1])
	case "otherwise":
		if action.GetCommand() == "user remove" { // nobody needs a token that has expired
			return true
		}
		// A metadata restore has undone a salvage, and no chunkserver has an error to fix instead.
		repairable := func(s *testcluster.Chunkserver) bool { return !l.works(s.Daemon) && !l.hasEmptyDisk(s.Daemon) }
		return action.GetCommand() == "cluster salvage" && l.restored && l.salvaged && !slices.ContainsFunc(l.cluster.Chunkservers, repairable)
	}
	return false
}

var asksForDisk = regexp.MustCompile(`(?i)add (a disk to (pool|the pool|the same zone|its zone)|machines until|disks until)|replace (the disk|disk \d)`)

// followWords follows the remedies that need a new disk, or a host.
func (l *life) followWords(a *metav1.Alarm) bool {
	switch {
	case a.GetId() == "volume-lost-blocks" || a.GetId() == "blocks-damaged":
		defer l.pause(steady) // these alarms are slow to change
		return l.overwriteUnreadable(a.GetId()) || l.deleteDamaged(a)
	case strings.HasPrefix(a.GetRemedy(), "Free space") || a.GetId() == "copysets-oversized":
		return l.freeSpace(a)
	case a.GetId() == "volume-unrecorded":
		return l.purgeLeftCopies(a)
	case a.GetId() == "deletion-unknown":
		return l.decideDeletions(a)
	case a.GetId() == "backup-damaged":
		return l.endDamage(a)
	case a.GetId() == "path-lost" || a.GetId() == "host-without-path":
		return l.logInAgain(a.GetId())
	case a.GetId() == "machine-down" && strings.Contains(strings.ToLower(a.GetRemedy()), "start "+a.GetMachine()+" "):
		daemons, _ := l.subjects(a) // it starts with a new disk
		return slices.ContainsFunc(daemons, func(d *testcluster.Daemon) bool { return l.revive(a.GetId(), d) })
	case !asksForDisk.MatchString(a.GetRemedy()) || a.GetId() == "disk-slow" || len(l.cluster.Chunkservers) >= chunkserversMax:
		return false
	}
	if empty := first(l.cluster.Daemons(), l.hasEmptyDisk); empty != nil {
		return l.revive(a.GetId(), empty)
	}
	pool := "default"
	if strings.Contains(strings.ReplaceAll(a.GetText()+" "+a.GetRemedy(), `"`, ""), "pool "+secondPool) {
		pool = secondPool
	}
	return l.act(a.GetId(), "add machine") && l.act(a.GetId(), "add disk machine-%d pool=%s", len(l.cluster.Machines), pool)
}

var unrecordedIDs = regexp.MustCompile(`per replica: ([\d, ]*\d)`)

// purgeLeftCopies gives up the copies that moves have left behind, once all machines have run for a while, as
// docs/disaster-recovery.md says. If one was a volume's only copy, the comparison with the model fails.
func (l *life) purgeLeftCopies(a *metav1.Alarm) (acted bool) {
	moved := slices.ContainsFunc(slices.Collect(maps.Values(l.volumes)), func(v *volume) bool { return !v.moving.IsZero() })
	ids := unrecordedIDs.FindStringSubmatch(a.GetText())
	if !moved || ids == nil || time.Since(l.changed) < checking {
		return false
	}
	for id := range strings.SplitSeq(ids[1], ", ") {
		acted = l.act(a.GetId(), "ashlar volume purge %s", id)
	}
	return acted
}

// decideDeletions undeletes the volumes of an alarm that may have been in use, and purges the others.
func (l *life) decideDeletions(a *metav1.Alarm) (acted bool) {
	words := strings.FieldsFunc(a.GetText(), func(r rune) bool { return r == ' ' || r == ',' })
	for _, listed := range l.seen.trash {
		if listed.GetReconciling() || !slices.Contains(words, listed.GetName()) {
			continue
		}
		v := l.volumes[listed.GetId()]
		l.checkTrashState(v, inTrash)
		if v.trash.mayBe(inUse) {
			acted = l.act(a.GetId(), "ashlar volume undelete %d --as undeleted-%[1]d", listed.GetId())
		} else {
			acted = l.act(a.GetId(), "ashlar volume purge %d", listed.GetId())
		}
	}
	return acted
}

// logInAgain restores the paths that have timed out, as a multipath host does by itself.
func (l *life) logInAgain(why string) (acted bool) {
	for _, path := range l.seen.status.GetLostPaths() {
		gateway := first(l.cluster.Gateways, func(g *testcluster.Gateway) bool { return g.Name == path.GetGateway() })
		for _, listed := range those(l.seen.volumes, isUsable) {
			v := l.volumes[listed.GetId()]
			h := first(v.hosts[:], func(h *host) bool { return strings.HasSuffix(path.GetInitiator(), h.name) })
			if path.GetCause() != apistate.PathTimeout || !slices.Contains(listed.GetMappedTo(), path.GetTarget()+"/0") || !h.isIdle() || h.isMultipath() {
				continue
			}
			l.note("%s: logging %s in to %s at %s", why, h.name, v.name(), gateway.Name)
			h.request(func(ctx context.Context, w *workload) {
				w.single.Use(gateway)
				w.iscsi.DoContext(ctx, func(context.Context, *initiator.Session) error { return nil }) // the alarm stays if it fails
			})
			l.awaitIdle(h)
			acted = true
		}
	}
	if acted {
		l.pause(steady)
	}
	return acted
}

// overwriteUnreadable zeroes the blocks that hosts cannot read.
func (l *life) overwriteUnreadable(why string) (acted bool) {
	for _, listed := range those(l.seen.volumes, isUsable) {
		v := l.volumes[listed.GetId()]
		l.readmit(v)
		stamps, _ := l.readVolume(v)
		for block := 0; block < len(stamps); block++ {
			start := block
			for block < len(stamps) && stamps[block] == unreadable {
				block++
			}
			if block > start {
				l.note("%s: zeroing %d blocks at block %d of %s", why, block-start, start, v.name())
				l.complete(l.nextHost(v), newOperation(opUnmap, start, block-start))
				acted = true
			}
		}
	}
	return acted
}

var damageOwner = regexp.MustCompile(`of (snapshot|deleted volume|the base of volume) ([\w@-]+)`)

// deleteDamaged gets rid of a snapshot or a deleted volume that an alarm names, as docs/troubleshooting.md describes.
func (l *life) deleteDamaged(a *metav1.Alarm) (acted bool) {
	owner := damageOwner.FindStringSubmatch(a.GetText())
	switch {
	case owner == nil:
		return false
	case owner[1] == "snapshot":
		return l.seen.snapshot(owner[2]) != nil && l.act(a.GetId(), "ashlar volume snapshot delete %s --force", owner[2])
	}
	for _, v := range l.seen.trash {
		acted = l.act(a.GetId(), "ashlar volume purge %d", v.GetId())
	}
	for _, v := range l.seen.volumes {
		if v.GetBase() != nil && v.GetWork() == nil {
			acted = l.act(a.GetId(), "ashlar volume flatten %s", v.GetName())
		}
	}
	return acted
}

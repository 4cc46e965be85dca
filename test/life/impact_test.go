package life

import (
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// This file compares what the status says about I/O with what the hosts experience: see docs/monitoring.md, "What the status
// says about I/O".

const (
	continues = "I/O continues."
	// delayedAfter is the wait after which I/O no longer counts as continuing. After pauseMax it is stalled.
	delayedAfter = 3 * time.Second
	// slowAfter is the duration from which the end of a command is progress for the host's later ones.
	slowAfter = time.Second
	// reportMax is how long the news of a wait may take to reach the status.
	reportMax = 3 * time.Second
)

// saying returns the incidents whose impact has some words.
func (all *listing) saying(words string) []*metav1.Incident {
	return those(all.status.GetIncidents(), func(i *metav1.Incident) bool { return strings.Contains(i.GetImpact(), words) })
}

// saysOf reports whether an incident about a volume has some words in its impact.
func (all *listing) saysOf(volume, words string) bool {
	return slices.ContainsFunc(all.saying(words), func(i *metav1.Incident) bool { return slices.Contains(i.GetVolumes(), volume) })
}

// checkWaitsAreReported checks the last status against the commands that are still waiting.
func (l *life) checkWaitsAreReported() {
	critical := slices.ContainsFunc(l.seen.status.GetIncidents(), func(i *metav1.Incident) bool {
		return i.GetSeverity() == apistate.SeverityCritical
	})
	for _, o := range l.running {
		waited := l.seen.asked.Sub(l.measurableSince(o)) - reportMax
		if waited > delayedAfter && len(l.seen.saying(continues)) > 0 {
			violated("status", "the status says that I/O continues, but %v still waits\nits attempts: %v\n%s", o, o.attempts(), l.describe())
		}
		if waited > pauseMax && !critical {
			violated("status", "no incident is critical, but %v still waits\nits attempts: %v\n%s", o, o.attempts(), l.describe())
		}
	}
}

// measurableSince returns the time since which a command has waited at a gateway that can report that.
func (l *life) measurableSince(o *operation) time.Time {
	sent := o.sent.Load()
	if sent == nil || o.count == 0 || !o.host.aborted.Before(o.start) {
		return time.Now()
	}
	if l.portBroken.After(*sent) { // TCP may hold the command or its response for as long again as the fault has lasted
		return time.Now()
	}
	gateway := first(l.cluster.Gateways, func(g *testcluster.Gateway) bool { return g.Address == o.lastPortal() })
	return latest(*sent, l.troubled[gateway.Name], l.unmanaged.end, l.activeSince, l.lastBarred(o), l.lastUnusable(o), o.movedUp())
}

// movedUp returns when a slow command has last completed that the host sent earlier to the same gateway. A queue that moves is no wait.
func (o *operation) movedUp() (at time.Time) {
	for _, earlier := range o.host.slow {
		if !earlier.start.After(o.start) && earlier.lastPortal() == o.lastPortal() {
			at = latest(at, earlier.end)
		}
	}
	return at
}

// haveWaited reports whether a host of each volume of an alarm has really had a stalled command.
func (l *life) haveWaited(a *metav1.Alarm) bool {
	return !slices.ContainsFunc(a.GetObjects(), func(o *metav1.AlarmObject) bool {
		return o.GetKind() == "volume" && l.seen.volume(o.GetName()) != nil && !recent(l.named(o.GetName()).waited)
	})
}

func (l *life) impactStep() {
	if l.look() == nil {
		l.checkImpact()
	}
}

// checkImpact tries the I/O that the incidents say continues, or is stalled. It does so once after each fault or repair,
// when the status has had time to notice.
func (l *life) checkImpact() {
	if time.Since(l.changed) < steady || l.impactChecked.After(l.changed) {
		return
	}
	l.impactChecked = time.Now()
	unnoticeable := l.hostsCut && len(l.working("gateway-")) == 0 // see generator.cutHosts
	if len(l.seen.saying(continues)) > 0 && !unnoticeable {
		l.checkIOContinues()
	}
	if l.mayServeUnheard() {
		return
	}
	for _, listed := range those(l.seen.volumes, isUsable) {
		blocks := blocksIn(listed.GetSize())
		l.checkStall(listed, "is stalled.", opRead, blocks)
		if blocks <= transferMax {
			l.checkStall(listed, "are stalled.", opWrite, blocks)
		}
	}
}

// checkIOContinues writes to each volume. A write may fail only if the status then withdraws its claim.
func (l *life) checkIOContinues() {
	l.note("checking that I/O continues")
	err := l.checkProbes()
	if err != nil && l.look() == nil && len(l.seen.saying(continues)) > 0 {
		violated("status", "the status says that I/O continues, but %v\n%s", err, l.describe())
	}
}

// checkStall reads or writes a whole volume of which the status says some words. That may succeed at once only if the status
// then withdraws its claim, or if the other host is waiting.
func (l *life) checkStall(listed *metav1.Volume, words, kind string, blocks int) {
	v := l.volumes[listed.GetId()]
	h := v.hosts[0]
	isSaid := func() bool { return l.seen.saysOf(v.name(), words) && l.seen.volume(v.name()).GetStalled() != "" }
	if !isSaid() || !h.isIdle() {
		return
	}
	l.note("checking that a %s of %s is stalled", kind, v.name())
	o := h.begin(l.newIO(kind, 0, blocks))
	if !endsWithin(foregroundMax, h.requested) || o.err != nil {
		return
	}
	l.pause(steady)
	if l.look() == nil && isSaid() && v.waited.Before(o.end) {
		violated("status", "the status says that %s is stalled, but %v has succeeded\n%s", v.name(), o, l.describe())
	}
}

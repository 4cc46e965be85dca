package life

import (
	"regexp"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// internals matches the words that the titles and impacts of incidents do without.
var internals = regexp.MustCompile(`(?i)copyset|chunkserver|etcd|quorum|raft|%!`)

// checkIncidents checks that the incidents divide the alarms among them.
func checkIncidents(status *metav1.ClusterStatusReply) {
	alarms := status.GetAlarms()
	counts := make([]int, len(alarms))
	for _, incident := range status.GetIncidents() {
		severity := apistate.SeverityWarning
		for _, index := range incident.GetAlarms() {
			counts[index]++
			if alarms[index].GetSeverity() == apistate.SeverityCritical {
				severity = apistate.SeverityCritical
			}
		}
		cause := alarms[incident.GetAlarms()[0]]
		if incident.GetSeverity() != severity || incident.GetId() != cause.GetId() || cause.GetPartOf() != "" || incident.GetRemedy() == "" {
			violated("status", "the incident %v does not match its alarms %v", incident, alarms)
		}
		if word := internals.FindString(incident.GetTitle() + incident.GetImpact()); word != "" {
			violated("status", "the incident %v has the word %q", incident, word)
		}
	}
	for index, n := range counts {
		if n != 1 {
			violated("status", "the alarm %s is in %d incidents", alarms[index].GetId(), n)
		}
	}
}

// shownAlarms returns the alarms that an administrator acts on: the cause of each incident, and the others whose remedies
// the incident repeats.
func shownAlarms(status *metav1.ClusterStatusReply) (shown []*metav1.Alarm) {
	for _, incident := range status.GetIncidents() {
		for i, index := range incident.GetAlarms() {
			if a := status.GetAlarms()[index]; i == 0 || strings.Contains(incident.GetRemedy(), a.GetRemedy()) {
				shown = append(shown, a)
			}
		}
	}
	return shown
}

// saying returns the first incident whose impact has some words, or nil.
func (all *listing) saying(words string) *metav1.Incident {
	return first(all.status.GetIncidents(), func(i *metav1.Incident) bool { return strings.Contains(i.GetImpact(), words) })
}

// checkImpact tries the I/O that the incidents say continues, or is stalled. It does so once after each fault or repair,
// when the status has had time to notice.
func (l *life) checkImpact() {
	if time.Since(l.changed) < steady || l.impactChecked.After(l.changed) {
		return
	}
	l.impactChecked = time.Now()
	unnoticeable := l.hostsCut && len(l.working("gateway-")) == 0 // see generator.cutHosts
	if l.seen.saying(continues) != nil && !unnoticeable {
		l.checkIOContinues()
	}
	for _, listed := range those(l.seen.volumes, isUsable) {
		if l.isSaidToStall(listed.GetName()) {
			l.checkIOStalls(l.volumes[listed.GetId()], listed)
		}
	}
}

const continues = "I/O continues."

// checkIOContinues writes to each volume. A write may fail only if the status then withdraws its claim.
func (l *life) checkIOContinues() {
	l.note("checking that I/O continues")
	err := l.checkProbes()
	if err != nil && l.look() == nil && l.seen.saying(continues) != nil {
		violated("status", "the status says that I/O continues, but %v\n%s", err, l.describe())
	}
}

func (l *life) isSaidToStall(name string) bool {
	incident := l.seen.saying("is stalled.")
	return slices.Contains(incident.GetVolumes(), name) && l.seen.volume(name).GetStalled() != ""
}

// checkIOStalls reads a whole volume. That may succeed only if the status then withdraws its claim.
func (l *life) checkIOStalls(v *volume, listed *metav1.Volume) {
	h := v.hosts[0]
	if !h.isIdle() {
		return
	}
	l.note("checking that I/O to %s is stalled", v.name())
	o := h.begin(newOperation(opRead, 0, blocksIn(listed.GetSize())))
	if !endsWithin(foregroundMax, h.requested) || o.err != nil {
		return
	}
	l.pause(steady)
	if l.look() == nil && l.isSaidToStall(listed.GetName()) {
		violated("status", "the status says that I/O to %s is stalled, but all of it can be read\n%s", v.name(), l.describe())
	}
}

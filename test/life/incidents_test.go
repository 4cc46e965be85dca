package life

import (
	"regexp"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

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
		summary := incident.GetTitle() + ". " + incident.GetImpact()
		text := strings.Join([]string{summary, incident.GetText(), incident.GetRemedy()}, " ")
		if strings.Contains(summary, "quorum") || strings.Contains(text, "%!") {
			violated("status", "the incident %v is badly worded", incident)
		}
		if word := apistate.Internal(withoutQuotes(text, alarms)); word != "" {
			violated("status", "the incident %v has the word %q", incident, word)
		}
	}
	for index, n := range counts {
		if n != 1 {
			violated("status", "the alarm %s is in %d incidents", alarms[index].GetId(), n)
		}
	}
}

// withoutQuotes removes the ends of error chains that an incident quotes from alarms. They may have any words.
func withoutQuotes(text string, alarms []*metav1.Alarm) string {
	for _, quote := range chainEnd.FindAllStringSubmatch(text, -1) {
		inAlarm := func(a *metav1.Alarm) bool { return strings.Contains(a.GetText(), quote[1]) }
		if slices.ContainsFunc(alarms, inAlarm) {
			text = strings.Replace(text, quote[1], "", 1)
		}
	}
	return text
}

// chainEnd matches what follows the last colon of a sentence.
var chainEnd = regexp.MustCompile(`: ((?:[^:.]|[:.]\S)+)(?:\. |\.?$)`)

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

package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

const (
	// affectedMax bounds the volumes, and the hosts, that the text of an incident lists.
	affectedMax = 5
	// nextStepsMax bounds the steps of an incident without --verbose, and moreSteps follows them if it has others.
	nextStepsMax = 2
	moreSteps    = "If that is not possible or not enough, --verbose has further steps."
	// moreCommands follows the last step if one of its commands is not shown.
	moreCommands = "--verbose has all commands of this step."
)

// incidentOut is an incident in JSON. See metav1.Incident for the fields.
type incidentOut struct {
	ID          string      `json:"id"`
	Severity    string      `json:"severity"`
	Title       string      `json:"title"`
	Text        string      `json:"text"`
	Impact      string      `json:"impact"`
	Remedy      string      `json:"remedy"`
	Actions     []actionOut `json:"actions"`
	Volumes     []string    `json:"volumes"`
	VolumeCount uint32      `json:"volume_count"`
	Hosts       []string    `json:"hosts"`
	HostCount   uint32      `json:"host_count"`
	Alarms      []uint32    `json:"alarms"`

	steps apistate.Steps
}

func (i *incidentOut) derive(from proto.Message) {
	i.steps = from.(*metav1.Incident).GetSteps()
}

// line returns the incident on one line.
func (i *incidentOut) line() string {
	parts := []string{i.Title + ".", i.Impact, i.Text, i.Remedy}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), " ")
}

// writeIncidents writes the beginning of the status. Its first line is a sentence about the whole cluster, which is the
// title of the incident if there is only one.
func (o *statusOut) writeIncidents(w io.Writer, withAlarms, allSteps bool) {
	if len(o.Incidents) != 1 {
		writeRow(w, o.headline())
		writeRow(w)
	}
	for _, incident := range o.Incidents {
		incident.write(w)
		if allSteps {
			writeAllSteps(w, incident.steps)
		} else {
			writeNextStep(w, incident.steps)
		}
		if withAlarms {
			o.writeAlarms(w, incident.Alarms)
		}
		writeRow(w)
	}
}

// headline is the first sentence of a status that does not have exactly one incident.
func (o *statusOut) headline() string {
	critical := 0
	for _, incident := range o.Incidents {
		if incident.Severity == apistate.SeverityCritical {
			critical++
		}
	}
	switch {
	case len(o.Incidents) == 0:
		return "The cluster is healthy."
	case critical == 0:
		return fmt.Sprintf("The cluster has %d incidents, none of them critical.", len(o.Incidents))
	}
	return fmt.Sprintf("The cluster has %d incidents, %d of them critical.", len(o.Incidents), critical)
}

func (o *statusOut) writeAlarms(w io.Writer, indexes []uint32) {
	for _, index := range indexes {
		if int(index) < len(o.Alarms) {
			a := o.Alarms[index]
			writeLabeled(w, "Alarm", fmt.Sprintf("%s (%s): %s %s", a.ID, a.Severity, a.Text, a.Remedy))
		}
	}
}

// write writes an incident without its steps and alarms.
func (i *incidentOut) write(w io.Writer) {
	severity := "Warning"
	if i.Severity == apistate.SeverityCritical {
		severity = "Critical"
	}
	writeRow(w, severity+": "+i.Title+".")
	writeLabeled(w, "Impact", i.Impact)
	writeLabeled(w, "Volumes", listAffected(i.Volumes, i.VolumeCount))
	writeLabeled(w, "Hosts", listAffected(i.Hosts, i.HostCount))
	writeLabeled(w, "Details", i.Text)
}

// writeAllSteps writes each step of a remedy, with its commands below it.
func writeAllSteps(w io.Writer, steps apistate.Steps) {
	label := "Next"
	for _, step := range steps {
		writeLabeled(w, label, cmp.Or(step.GetCaption(), step.GetText()))
		label = ""
		for _, a := range step.GetActions() {
			writeLabeled(w, "", "    "+commandOf(a))
		}
	}
}

// writeNextStep writes the beginning of a remedy, with at most one command. That is never a command for something that is
// lost for good, nor an alternative.
func writeNextStep(w io.Writer, steps apistate.Steps) {
	label := "Next"
	for n, step := range steps {
		next := nextAction(step)
		if n >= nextStepsMax || n > 0 && next == nil && len(step.GetActions()) > 0 {
			writeLabeled(w, "", moreSteps)
			return
		}
		caption := captionFor(step, next)
		writeLabeled(w, label, caption)
		label = ""
		if next != nil {
			writeLabeled(w, "", "    "+commandOf(next))
		}
		if len(step.GetActions()) == 0 {
			continue
		}
		hidden := func(a *metav1.Action) bool { return a != next && !strings.Contains(caption, commandOf(a)) }
		if n < len(steps)-1 {
			writeLabeled(w, "", moreSteps)
		} else if slices.ContainsFunc(step.GetActions(), hidden) {
			writeLabeled(w, "", moreCommands)
		}
		return
	}
}

// nextAction returns the first command of a step that is no alternative and gives up nothing, or nil.
func nextAction(step *metav1.RemedyStep) *metav1.Action {
	for _, a := range step.GetActions() {
		if c := action.Condition(a.GetCondition()); c == "" || c == action.Checked {
			return a
		}
	}
	return nil
}

// captionFor returns the text of a step for a reader who sees one of its commands below it, or none if next is nil. It
// omits the commands that are in parentheses.
func captionFor(step *metav1.RemedyStep, next *metav1.Action) string {
	if next != nil && step.GetCaption() != "" {
		return step.GetCaption()
	}
	text := ""
	parts := apistate.PartsOf(step.GetText(), step.GetParts())
	for i := 0; i < len(parts); i++ {
		before, opened := strings.CutSuffix(text, " (")
		isAction := action.PartKind(parts[i].GetKind()) == action.ActionPart
		if isAction && opened && i+1 < len(parts) && strings.HasPrefix(parts[i+1].GetText(), ")") {
			i++
			text = before + strings.TrimPrefix(parts[i].GetText(), ")")
		} else {
			text += parts[i].GetText()
		}
	}
	return text
}

func commandOf(a *metav1.Action) string { return action.Line(a.GetCommand(), a.GetArguments()) }

// writeLabeled writes a line of an incident, unless text is empty. A line without a label continues the one before.
func writeLabeled(w io.Writer, label, text string) {
	if text == "" {
		return
	}
	if label != "" {
		label += ":"
	}
	writeRow(w, fmt.Sprintf("  %-9s %s", label, text))
}

// listAffected formats the first of count names.
func listAffected(names []string, count uint32) string {
	names = names[:min(len(names), affectedMax)]
	if more := int(count) - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}

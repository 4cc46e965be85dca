package apistate

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// Actions converts the commands in a text to their API messages.
func Actions(t action.Text) (out []*metav1.Action) {
	for _, a := range t.Actions() {
		out = append(out, &metav1.Action{
			Command: a.Command, Arguments: slices.Clone(a.Arguments), Incomplete: a.Incomplete, Changes: a.Changes,
			Condition: string(a.Condition), Machine: a.Machine,
		})
	}
	return out
}

// Steps are the steps of a remedy in the API. The fields remedy and actions of a message are derived from them.
type Steps []*metav1.RemedyStep

// NewSteps converts a remedy to its API messages.
func NewSteps(r action.Remedy) (out Steps) {
	for _, t := range r {
		step := &metav1.RemedyStep{Text: t.Plain(), Actions: Actions(t), Parts: NewParts(t)}
		if caption := t.Caption(); caption != step.GetText() {
			step.Caption = caption
		}
		out = append(out, step)
	}
	return out
}

// StepsOf returns the steps of an incident. Metaservers up to 0.4.0 send none, so their whole remedy is one step.
func StepsOf(i *metav1.Incident) Steps {
	if len(i.GetSteps()) > 0 || i.GetRemedy() == "" {
		return i.GetSteps()
	}
	return Steps{{Text: i.GetRemedy(), Actions: i.GetActions()}}
}

// Texts returns the text of each step.
func (s Steps) Texts() (out []string) {
	for _, step := range s {
		out = append(out, step.GetText())
	}
	return out
}

// Plain returns the steps as one text.
func (s Steps) Plain() string { return strings.Join(s.Texts(), " ") }

// Actions returns the commands of all steps, in their order.
func (s Steps) Actions() (out []*metav1.Action) {
	for _, step := range s {
		out = append(out, step.GetActions()...)
	}
	return out
}

// SetRemedy sets all fields of an alarm that describe its remedy.
func SetRemedy(a *metav1.Alarm, steps Steps) {
	a.Steps = steps
	a.Remedy = steps.Plain()
	a.Actions = steps.Actions()
}

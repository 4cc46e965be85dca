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

// Steps are the steps of a remedy in the API.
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

// Texts returns the text of each step.
func (s Steps) Texts() (out []string) {
	for _, step := range s {
		out = append(out, step.GetText())
	}
	return out
}

// Plain returns the steps as one text.
func (s Steps) Plain() string { return strings.Join(s.Texts(), " ") }

// Fields returns the three fields in which an alarm or an incident has its remedy.
func (s Steps) Fields() (steps []*metav1.RemedyStep, remedy string, actions []*metav1.Action) {
	for _, step := range s {
		actions = append(actions, step.GetActions()...)
	}
	return s, s.Plain(), actions
}

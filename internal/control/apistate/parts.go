package apistate

import (
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// NewParts converts the parts of a text to their API messages. A text that has only words has none.
func NewParts(t action.Text) (out []*metav1.TextPart) {
	parts := t.Parts()
	if !slices.ContainsFunc(parts, func(p action.Part) bool { return p.Kind != "" }) {
		return nil
	}
	for _, p := range parts {
		out = append(out, &metav1.TextPart{Kind: string(p.Kind), Text: p.Text, UnixMs: p.UnixMs, Chunkserver: uint64(p.Disk)})
	}
	return out
}

// PartsOf returns the parts of a text in a message, given the message's parts and actions, which may both be empty.
// Releases up to 0.5.0 send no parts, so their texts are cut at the actions, which are in them in the same order.
func PartsOf(text string, parts []*metav1.TextPart, actions []*metav1.Action) (out []*metav1.TextPart) {
	var joined strings.Builder
	for _, p := range parts {
		joined.WriteString(p.GetText())
	}
	if joined.String() == text { // an older release may have changed a stored text without its parts
		return parts
	}
	for _, a := range actions {
		line := action.Line(a.GetCommand(), a.GetArguments())
		if before, after, found := strings.Cut(text, line); found {
			out = append(out, &metav1.TextPart{Text: before}, &metav1.TextPart{Kind: string(action.ActionPart), Text: line})
			text = after
		}
	}
	return append(out, &metav1.TextPart{Text: text})
}

// StepParts returns the parts of a step.
func StepParts(step *metav1.RemedyStep) []*metav1.TextPart {
	return PartsOf(step.GetText(), step.GetParts(), step.GetActions())
}

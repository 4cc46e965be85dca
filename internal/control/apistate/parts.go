package apistate

import (
	"slices"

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

// PartsOf returns the parts of a text in a message. A text that has only words comes without any.
func PartsOf(text string, parts []*metav1.TextPart) []*metav1.TextPart {
	if len(parts) == 0 {
		return []*metav1.TextPart{{Text: text}}
	}
	return parts
}

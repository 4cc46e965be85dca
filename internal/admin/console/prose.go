package console

import (
	"os"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// piece is a part of a message, ready for the template "prose".
type piece struct {
	// Kind is "command", "file", "time", "link", or empty for plain words.
	Kind, Text string
	// URL is the target of a link.
	URL string
	// UnixMs is the value of a time.
	UnixMs int64
}

// manualDir is where the package or the archive has installed the manual.
var manualDir = sync.OnceValue(func() string {
	if program, _ := os.Executable(); strings.HasPrefix(program, "/usr/local/") {
		return "/usr/local/share/doc/ashlar/"
	}
	return "/usr/share/doc/ashlar/"
})

// Prose returns the pieces of a text that comes with its parts. Only the first mention of a disk is a link.
func (v *visit) Prose(whole string, parts []*metav1.TextPart) (out []piece) {
	linked := map[uint64]bool{}
	for _, part := range apistate.PartsOf(whole, parts) {
		p := piece{Text: part.GetText()}
		switch action.PartKind(part.GetKind()) {
		case action.ActionPart, action.CommandPart:
			p.Kind = "command"
		case action.ManualPart:
			p = piece{Kind: "file", Text: manualDir() + p.Text}
		case action.TimePart:
			p = piece{Kind: "time", UnixMs: part.GetUnixMs()}
		case action.DiskPart:
			if id := part.GetChunkserver(); !linked[id] {
				linked[id] = true
				p = v.diskLink(id, p.Text, whole)
			}
		}
		out = append(out, p)
	}
	return out
}

// StepProse returns the pieces of a remedy's step.
func (v *visit) StepProse(step *metav1.RemedyStep) []piece {
	return v.Prose(step.GetText(), step.GetParts())
}

// OwnProse returns the pieces of a text that the console has built itself.
func (v *visit) OwnProse(t action.Text) []piece { return v.Prose(t.Plain(), apistate.NewParts(t)) }

// diskLink returns the mention of a disk as a link to its page. It adds the disk's place, unless the text whole has that.
func (v *visit) diskLink(id uint64, mention, whole string) piece {
	d, known := v.knownDisk(text(id))
	if !known || d.GetLocation() == nil {
		return piece{Text: mention}
	}
	if !strings.Contains(whole, d.GetLocation().GetDir()) && !strings.Contains(whole, mention+" on ") {
		mention += " (" + d.Name + ")"
	}
	return piece{Kind: "link", Text: mention, URL: d.URL()}
}

// timeText is the console's one format for a point in time.
func timeText(unixMs int64) string {
	return time.UnixMilli(unixMs).UTC().Format(time.DateTime + " UTC")
}

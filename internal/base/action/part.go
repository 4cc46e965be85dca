package action

import (
	"fmt"
	"strings"
	"time"
	"unicode"
)

// PartKind says what a part of a text is. The zero value means words.
type PartKind string

// The kinds of parts. Their values are part of the API.
const (
	// ActionPart is an ashlar command, and CommandPart a command of the operating system.
	ActionPart  PartKind = "action"
	CommandPart PartKind = "command"
	ManualPart  PartKind = "manual"
	TimePart    PartKind = "time"
	DiskPart    PartKind = "disk"
)

// Part is a piece of a text that a client can show in its own way. See metav1.TextPart for the fields.
type Part struct {
	Kind   PartKind
	Text   string
	UnixMs int64
	Disk   DiskID
}

func single(p Part) Text { return Text{[]part{{Part: p}}} }

func command(line string) Text { return single(Part{Kind: CommandPart, Text: line}) }

// Commands for the services of a machine.
var (
	StartService    = command("systemctl start ashlar")
	StopService     = command("systemctl stop ashlar")
	RestartService  = command("systemctl restart ashlar")
	ServiceStatus   = command("systemctl status ashlar")
	ServiceLog      = command("journalctl -u ashlar")
	DiskAgentStatus = command("systemctl status ashlar-disks")
	DiskAgentLog    = command("journalctl -u ashlar-disks")
)

// Manual returns a reference to a page of the manual, such as docs/hosts.md.
func Manual(path string) Text { return single(Part{Kind: ManualPart, Text: path}) }

// The layouts for Time.
const (
	// Timestamp is the layout for new texts.
	Timestamp = time.RFC3339
	// Date is easier to read.
	Date = time.DateTime + " (UTC)"
)

// Time returns a point in time, which the plain text shows in UTC.
func Time(t time.Time, layout string) Text {
	return single(Part{Kind: TimePart, Text: t.UTC().Format(layout), UnixMs: t.UnixMilli()})
}

// DiskID is the id of a chunkserver. As a value for Format or Text.Fill, it becomes a part together with the noun
// before it, as in "disk 4".
type DiskID uint64

// addValue appends a value, formatted by a verb of package fmt.
func (t *Text) addValue(verb string, value any) {
	switch v := value.(type) {
	case Text:
		t.add(v)
	case DiskID:
		t.add(single(Part{Kind: DiskPart, Text: t.cutNoun() + fmt.Sprintf(verb, v), Disk: v}))
	default:
		t.add(Words(fmt.Sprintf(verb, v)))
	}
}

// cutNoun removes the last word and the space after it from the text, and returns them.
func (t *Text) cutNoun() string {
	n := len(t.parts)
	if n == 0 || t.parts[n-1].Kind != "" {
		return ""
	}
	words := t.parts[n-1].Text
	rest := strings.TrimRightFunc(strings.TrimSuffix(words, " "), unicode.IsLetter)
	t.parts = t.parts[:n-1]
	t.add(Words(rest))
	return words[len(rest):]
}

// Parts returns the parts of the text, in their order.
func (t Text) Parts() (out []Part) {
	for _, p := range t.parts {
		out = append(out, p.Part)
	}
	return out
}

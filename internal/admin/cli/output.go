package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Print prints v as JSON with -o json, and otherwise calls table. The static type of v is the command's entry in
// docs/reference/json.md, so it must not be an interface.
func (inv *invocation) Print(v any, table func(io.Writer)) error {
	if changed, known := inv.outcome(); known && inv.JSON {
		var err error
		if v, err = withChanged(v, changed); err != nil {
			return err
		}
	}
	if inv.JSON {
		return printJSON(inv.Out, v)
	}
	w := tabwriter.NewWriter(inv.Out, 0, 0, 2, ' ', 0)
	table(w)
	return w.Flush()
}

// printJSON prints v as JSON without control characters.
func printJSON(w io.Writer, v any) error {
	var text strings.Builder
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(v); err != nil {
		return err
	}
	_, err := io.WriteString(w, format.EscapeJSON(text.String()))
	return err
}

// writeRow writes one line of a table. It escapes control characters, so a cell cannot add lines or columns.
func writeRow(w io.Writer, cells ...any) {
	for i, c := range cells {
		if i > 0 {
			_, _ = io.WriteString(w, "\t")
		}
		_, _ = io.WriteString(w, format.Escape(fmt.Sprint(c)))
	}
	_, _ = io.WriteString(w, "\n")
}

// writeField writes a "name: value" line.
func writeField(w io.Writer, name string, value any) { writeRow(w, name+":", value) }

// orEmpty returns an empty list for nil, so that JSON has [] and not null.
func orEmpty[T any](l []T) []T {
	if l == nil {
		return []T{}
	}
	return l
}

// utcTime formats Unix milliseconds in UTC.
func utcTime(unixMs int64) string {
	if unixMs == 0 {
		return "never"
	}
	return time.UnixMilli(unixMs).UTC().Format(time.DateTime) + " UTC"
}

// localTime formats Unix milliseconds in local time.
func localTime(unixMs int64) string {
	if unixMs == 0 {
		return "-"
	}
	return time.UnixMilli(unixMs).Format(time.DateTime)
}

// localMinute formats Unix milliseconds in local time, without seconds.
func localMinute(unixMs int64) string { return time.UnixMilli(unixMs).Format("2006-01-02 15:04") }

// removedOut is the result of a removal in JSON.
type removedOut struct {
	Removed string `json:"removed"`
}

// printRemoved reports that a daemon was removed from the metadata.
func (inv *invocation) printRemoved(what, name string) error {
	return inv.Print(removedOut{name}, func(w io.Writer) { writeRow(w, what+" "+name+" removed") })
}

func printRemovedName(inv *invocation, kind, name string) error {
	return inv.Print(removedOut{name}, func(w io.Writer) { writeRow(w, fmt.Sprintf("%s %s is removed.", kind, name)) })
}

// deletedOut is the result of a deletion in JSON.
type deletedOut struct {
	Deleted string `json:"deleted"`
}

// printDeleted reports that something was deleted.
func (inv *invocation) printDeleted(what, name string) error {
	return inv.Print(deletedOut{name}, func(w io.Writer) { writeRow(w, what+" "+name+" deleted") })
}

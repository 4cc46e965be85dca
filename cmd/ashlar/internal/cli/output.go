package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
)

// Print prints v as JSON, or runs table.
func (s *Session) Print(v any, table func(io.Writer)) error {
	if s.JSON {
		return PrintJSON(s.Out, v)
	}
	w := tabwriter.NewWriter(s.Out, 0, 0, 2, ' ', 0)
	table(w)
	return w.Flush()
}

// PrintJSON prints v as JSON without control characters.
func PrintJSON(w io.Writer, v any) error {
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

// WriteRow writes one line of a table. It escapes control characters, so a cell cannot add lines or columns.
func WriteRow(w io.Writer, cells ...any) {
	for i, c := range cells {
		if i > 0 {
			_, _ = io.WriteString(w, "\t")
		}
		_, _ = io.WriteString(w, format.Escape(fmt.Sprint(c)))
	}
	_, _ = io.WriteString(w, "\n")
}

// WriteField writes one line of a list of names and values.
func WriteField(w io.Writer, name string, value any) { WriteRow(w, name+":", value) }

// OrEmpty returns an empty list for nil, so that JSON has [] and not null.
func OrEmpty[T any](l []T) []T {
	if l == nil {
		return []T{}
	}
	return l
}

// utcTime formats milliseconds since 1970.
func utcTime(unixMs int64) string {
	if unixMs == 0 {
		return "never"
	}
	return time.UnixMilli(unixMs).UTC().Format(time.DateTime) + " UTC"
}

// localTime formats a time in milliseconds since 1970 as local date and time.
func localTime(unixMs int64) string {
	if unixMs == 0 {
		return "-"
	}
	return time.UnixMilli(unixMs).Format(time.DateTime)
}

// localMinute formats a time in milliseconds since 1970 as local date and time.
func localMinute(unixMs int64) string { return time.UnixMilli(unixMs).Format("2006-01-02 15:04") }

// removedOut is the answer to a removal in JSON.
type removedOut struct {
	Removed string `json:"removed"`
}

// printRemoved prints that a daemon was removed from the records.
func (s *Session) printRemoved(what, name string) error {
	return s.Print(removedOut{name}, func(w io.Writer) { WriteRow(w, what+" "+name+" removed") })
}

func printRemovedName(s *Session, kind, name string) error {
	return s.Print(removedOut{name}, func(w io.Writer) { WriteRow(w, fmt.Sprintf("%s %s is removed.", kind, name)) })
}

// deletedOut is the answer to a deletion in JSON.
type deletedOut struct {
	Deleted string `json:"deleted"`
}

// printDeleted prints that something was deleted.
func (s *Session) printDeleted(what, name string) error {
	return s.Print(deletedOut{name}, func(w io.Writer) { WriteRow(w, what+" "+name+" deleted") })
}

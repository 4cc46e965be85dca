package verb

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/typed"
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
	_, err := io.WriteString(w, typed.EscapeJSON(text.String()))
	return err
}

// WriteRow writes one line of a table. It escapes control characters, so a cell cannot add lines or columns.
func WriteRow(w io.Writer, cells ...any) {
	for i, c := range cells {
		if i > 0 {
			_, _ = io.WriteString(w, "\t")
		}
		_, _ = io.WriteString(w, typed.Escape(fmt.Sprint(c)))
	}
	_, _ = io.WriteString(w, "\n")
}

// WriteField writes one line of a list of names and values.
func WriteField(w io.Writer, name string, value any) { WriteRow(w, name+":", value) }

// OrDash returns a dash for an empty text.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// List joins texts; it returns a dash for an empty list.
func List(items []string) string { return OrDash(strings.Join(items, ", ")) }

// Age formats the time since unixMs, in milliseconds since 1970.
func Age(unixMs int64) string {
	if unixMs == 0 {
		return "never"
	}
	d := time.Since(time.UnixMilli(unixMs))
	switch {
	case d < 0:
		return "now"
	case d < time.Minute:
		return fmt.Sprintf("%ds ago", int(d/time.Second))
	case d < time.Hour:
		return fmt.Sprintf("%dm ago", int(d/time.Minute))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh ago", int(d/time.Hour))
	}
	return fmt.Sprintf("%dd ago", int(d/(24*time.Hour)))
}

// YesNo returns "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// OrEmpty returns an empty list for nil, so that JSON has [] and not null.
func OrEmpty[T any](l []T) []T {
	if l == nil {
		return []T{}
	}
	return l
}

package verb

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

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

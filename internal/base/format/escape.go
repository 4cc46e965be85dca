package format

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Escape makes text from a user, host or daemon safe to print on one line of a terminal. Control characters, other
// invisible characters and invalid UTF-8 are replaced with Go escapes, such as \x1b and \u202e.
func Escape(text string) string {
	var out strings.Builder
	for text != "" {
		r, n := utf8.DecodeRuneInString(text)
		if unicode.IsGraphic(r) && (r != utf8.RuneError || n > 1) {
			out.WriteString(text[:n])
		} else {
			out.WriteString(strings.Trim(strconv.Quote(text[:n]), `"`))
		}
		text = text[n:]
	}
	return out.String()
}

// EscapeLines is like Escape, but preserves newlines and tabs.
func EscapeLines(text string) string {
	var out strings.Builder
	for {
		end := strings.IndexAny(text, "\n\t")
		if end < 0 {
			return out.String() + Escape(text)
		}
		out.WriteString(Escape(text[:end]) + text[end:end+1])
		text = text[end+1:]
	}
}

// EscapeJSON escapes the invisible characters that package json leaves in strings, such as U+009B. The value stays the same.
func EscapeJSON(text string) string {
	var out strings.Builder
	for _, r := range text {
		if r == '\n' || unicode.IsGraphic(r) {
			out.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&out, `\u%04x`, unit)
		}
	}
	return out.String()
}

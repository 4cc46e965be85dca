package names

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// Printable rejects text that contains control or other invisible characters. what describes the text in the error.
func Printable(what, text string) error {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsGraphic(r) }) {
		return apierr.New(apierr.Invalid, "%s %.80q contains a control or other invisible character: use printable characters only", what, text)
	}
	return nil
}

// Shell quotes a name as one POSIX shell word, for use in a suggested command.
func Shell(name string) string { return action.Quote(name) }

// Clean returns text that is safe to display: invisible characters are replaced by blanks, and it is truncated to limit
// bytes.
func Clean(text string, limit int) string {
	text = strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) {
			return ' '
		}
		return r
	}, text[:min(len(text), limit)])
	return strings.TrimSpace(strings.ToValidUTF8(text[:min(len(text), limit)], ""))
}

package names

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// Printable refuses a text with control characters or other invisible ones. what names the text in the refusal.
func Printable(what, text string) error {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsGraphic(r) }) {
		return apierr.New(apierr.Invalid, "%s %.80q has a control character or another invisible one: use printable characters only", what, text)
	}
	return nil
}

var shellWord = regexp.MustCompile(`^[A-Za-z0-9_.:\-]+$`)

// Shell returns a name as one word of a POSIX shell, for the command in a remedy.
func Shell(name string) string {
	if shellWord.MatchString(name) {
		return name
	}
	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}

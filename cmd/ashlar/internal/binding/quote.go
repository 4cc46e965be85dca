package binding

import (
	"regexp"
	"strings"
)

var shellWord = regexp.MustCompile(`^[A-Za-z0-9_.:@/\-]+$`)

// shell returns a text as one word of a POSIX shell, in quotation marks only if it needs them.
func shell(text string) string {
	if shellWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// powerShellMarks doubles the quotation marks inside a string. PowerShell ends a string at typographic marks too.
var powerShellMarks = strings.NewReplacer("'", "''", "‘", "‘‘", "’", "’’", "‚", "‚‚", "‛", "‛‛")

// powerShell returns a text as a string of PowerShell. Without quotation marks, "-Verbose", "@args" and "1kb" are not strings.
func powerShell(text string) string { return "'" + powerShellMarks.Replace(text) + "'" }

// qemuValue returns a text as the value of an option of QEMU on the command line of a shell. A single comma would end the value.
func qemuValue(text string) string { return shell(strings.ReplaceAll(text, ",", ",,")) }

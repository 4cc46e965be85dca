package binding

import (
	"regexp"
	"strings"
)

var shellWord = regexp.MustCompile(`^[A-Za-z0-9_.:@/\-]+$`)

// quoteShell returns a text as one word of a POSIX shell, in quotation marks only if it needs them.
func quoteShell(text string) string {
	if shellWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// powerShellQuotes doubles the quotation marks inside a string. PowerShell ends a string at typographic marks too.
var powerShellQuotes = strings.NewReplacer("'", "''", "‘", "‘‘", "’", "’’", "‚", "‚‚", "‛", "‛‛")

// quotePowerShell returns a text as a string of PowerShell. Without quotation marks, "-Verbose", "@args" and "1kb" are not strings.
func quotePowerShell(text string) string { return "'" + powerShellQuotes.Replace(text) + "'" }

// quoteQEMU returns a text as the value of an option of QEMU on the command line of a shell. A single comma would end the value.
func quoteQEMU(text string) string { return quoteShell(strings.ReplaceAll(text, ",", ",,")) }

package adminapi

import "github.com/ashlar-storage/ashlar/internal/base/action"

// Command returns the ashlar command with these arguments, quoted for a POSIX shell.
func Command(args ...string) string {
	line := "ashlar"
	for _, arg := range args {
		line += " " + action.QuoteUnless(arg, "_.:@/-")
	}
	return line
}

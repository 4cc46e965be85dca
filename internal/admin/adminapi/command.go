package adminapi

// Command returns the ashlar command with these arguments, quoted for a POSIX shell.
func Command(args ...string) string {
	line := "ashlar"
	for _, arg := range args {
		line += " " + quoteShell(arg)
	}
	return line
}

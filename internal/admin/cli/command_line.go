package cli

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// commandLine returns a command with the connection flags of this one, so that it reaches the same cluster.
func (inv *invocation) commandLine(command string) string {
	flags := inv.givenFlags(func(name string) bool { return slices.Contains(connectionFlags, name) })
	return strings.Join(append([]string{command}, flags...), " ")
}

// sameCommand returns the running command, without --timeout and the connection flags.
func (inv *invocation) sameCommand() string {
	words := []string{inv.command.CommandPath()}
	for _, arg := range inv.args {
		words = append(words, action.Quote(arg))
	}
	flags := inv.givenFlags(func(name string) bool { return name != "timeout" && !slices.Contains(connectionFlags, name) })
	return strings.Join(append(words, flags...), " ")
}

// givenFlags returns those flags of the command line that include selects, quoted for a shell.
func (inv *invocation) givenFlags(include func(name string) bool) (flags []string) {
	inv.command.Flags().Visit(func(f *pflag.Flag) {
		switch value := f.Value.String(); {
		case !include(f.Name):
		case f.NoOptDefVal == "":
			flags = append(flags, "--"+f.Name+" "+action.Quote(value))
		case f.NoOptDefVal == value:
			flags = append(flags, "--"+f.Name)
		default:
			flags = append(flags, "--"+f.Name+"="+action.Quote(value))
		}
	})
	return flags
}

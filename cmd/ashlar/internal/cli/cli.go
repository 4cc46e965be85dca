// Package cli implements the administrative commands of ashlar, and the commands console, selftest and fsck.
//
// Each noun has a file, such as volume.go or target.go, that lists its subcommands. Large subcommands have a file of
// their own, such as volume_import.go. A subcommand is a function that is named after it (volumeResize) and sets its
// help, example and flags. The other files are shared:
//
//	command.go   building a command, and the session in which it runs
//	connect.go   choosing the cluster and the credentials
//	flags.go     parsing and checking of flags and arguments
//	token.go     reading and printing of tokens
//	output.go    tables and JSON
//	waiting.go   status lines on stderr
//	errors.go    errors of the cluster, and exit statuses
//	usage.go     errors for a wrong command line
//	complete.go  shell completion
//
// Results go to stdout, in one of two formats:
//
//	-o table   columns; sizes in binary units, times as ages
//	-o json    one object, or an array of objects for lists; field names in lowercase with underscores, sizes in bytes
//	           (…_bytes), times in milliseconds since 1970 (…_unix_ms); fields are added, never renamed or removed
//
// A command that has been silent for 2 s says on stderr what it is waiting for. Commands return errors together with
// their remedies; the caller prints them to stderr and exits with a non-zero status.
package cli

import "github.com/spf13/cobra"

// Commands returns the administrative commands. Each subcommand has its own flags, so it can be moved below another
// command.
func Commands() []*cobra.Command {
	return []*cobra.Command{
		volumeCommand(), targetCommand(), sessionCommand(), topCommand(),
		clusterCommand(), chunkserverCommand(), gatewayCommand(), copysetCommand(),
		machineCommand(), userCommand(), contextCommand(),
	}
}

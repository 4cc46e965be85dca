// Package cli implements ashlar's administrative commands, as well as console, selftest and fsck.
//
// Each noun has a file, such as volume.go or target.go, that lists its subcommands. Large subcommands have their own
// file, such as volume_import.go. Each subcommand is built by a function named after it (volumeResize), which sets its
// help, example and flags. The other files are shared:
//
//	execute.go   running a command line, and its exit status
//	command.go   building a command, and its invocation
//	connect.go   choosing the cluster and the credentials
//	flags.go     parsing and validating flags and arguments; flags_repeated.go has those that are given twice
//	token.go     reading and printing tokens
//	output.go    tables and JSON
//	waiting.go   status lines on stderr
//	errors.go    errors from the cluster, and exit statuses
//	confirm.go   questions before a harmful change
//	terminal.go  reading answers from a terminal
//	usage.go     errors for an invalid command line
//	complete.go  shell completion
//	manpage.go   manual pages
//
// Results go to stdout, in one of two formats:
//
//	-o table   columns; sizes in binary units, times as ages
//	-o json    one object, or an array of objects for lists; field names in lowercase with underscores, sizes in bytes
//	           (…_bytes), times in Unix milliseconds (…_unix_ms); fields are added, never renamed or removed
//
// A command that has printed nothing for 2 s reports on stderr what it is waiting for. Commands return errors that
// include a remedy; the caller prints them to stderr and exits with a non-zero status.
package cli

import "github.com/spf13/cobra"

// Commands returns the administrative commands. Each subcommand has its own flags, so it can be moved below another
// command.
func Commands() []*cobra.Command {
	return []*cobra.Command{
		statusCommand(), recoverCommand(), volumeCommand(), hostCommand(), targetCommand(), sessionCommand(), topCommand(),
		backupCommand(), repositoryCommand(), standbyCommand(), workerCommand(),
		clusterCommand(), metadataCommand(), poolCommand(), chunkserverCommand(), gatewayCommand(), copysetCommand(),
		machineCommand(), diskCommand(), userCommand(), contextCommand(), configCommand(), applyCommand(),
	}
}

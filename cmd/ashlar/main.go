// Command ashlar is a replicated block store that hosts attach over iSCSI. The one binary contains every daemon, a
// single-machine cluster, and the administrative commands.
//
//	ashlar dev                                   a whole cluster on this machine
//	ashlar setup                                 creates a cluster on this machine, or joins one
//	ashlar status                                the health of the cluster, and what to do
//	ashlar recover                               finds out what is lost, and brings the cluster back
//	ashlar machine run                           all daemons of one machine of a cluster
//	ashlar metaserver|chunkserver|gateway|etcd   one daemon each, --config FILE
//	ashlar worker                                the daemon for backups, restores, exports and imports
//	ashlar volume|target|cluster|chunkserver|gateway|copyset …   administration
//	ashlar machine|user|context …                certificates and tokens
//	ashlar top, ashlar console                   the cluster in a terminal, and in a browser
//	ashlar selftest windows|esxi|linux URL       checks a target as that kind of host uses it
//	ashlar csi --controller|--node               the CSI driver for Kubernetes
//	ashlar fsck DIR                              checks the disk of a stopped chunkserver
//
// This package only wires the commands together, groups them in the help, and handles signals. The commands are in
// internal/admin and internal/machine; docs/architecture.md has the map.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/admin/cli"
	"github.com/ashlar-storage/ashlar/internal/admin/csicmd"
	"github.com/ashlar-storage/ashlar/internal/admin/dev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/machine/diskagent"
)

func main() {
	os.Exit(run(os.Args[1:]))
}

// run returns the exit status. The first SIGINT or SIGTERM cancels the context; the second kills the process.
func run(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	go func() {
		<-ctx.Done()
		stop()
	}()
	return cli.Report(os.Stderr, cli.Execute(ctx, newRoot(), args))
}

// isTerminal reports whether f is a terminal.
func isTerminal(f *os.File) bool {
	i, err := f.Stat()
	return err == nil && i.Mode()&os.ModeCharDevice != 0
}

// runs returns the hint that a daemon prints when it is started from a terminal. It is not printed otherwise, because
// programs read the log from the same stream.
func runs(d *cobra.Command) string {
	var verbs []string
	for _, v := range d.Commands() {
		if !v.Hidden {
			verbs = append(verbs, v.Name())
		}
	}
	return fmt.Sprintf("This runs a %s until Ctrl-C. For administration, use a subcommand: %s %s.", d.Name(), d.CommandPath(), strings.Join(verbs, "|"))
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:           "ashlar",
		Short:         "A replicated block store that you attach over iSCSI",
		Version:       daemon.Version,
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE:          func(c *cobra.Command, _ []string) error { return c.Help() },

		DisableFlagsInUseLine: true,
	}
	root.AddCommand(cli.VersionCommand(), cli.ManCommand(daemon.ThisBuild.Time))
	root.AddCommand(cli.SetupCommand(), dev.Command(), cli.SelftestCommand(), cli.FsckCommand(), cli.ConsoleCommand(), csicmd.Command())
	root.AddCommand(cli.ProxmoxCommand())
	daemons := map[string]*cobra.Command{}
	for _, r := range daemon.Roles {
		daemons[r.Name] = daemon.Command(r)
		root.AddCommand(daemons[r.Name])
	}
	for _, c := range cli.Commands() {
		// "ashlar chunkserver" is a daemon; "ashlar chunkserver list" is a call to the metaserver.
		if d := daemons[c.Name()]; d != nil {
			d.Short = c.Short + " (without a subcommand: run one)"
			d.AddCommand(c.Commands()...)
			d.PreRun = func(d *cobra.Command, _ []string) {
				if f, ok := d.ErrOrStderr().(*os.File); ok && d.Flags().NFlag() == 0 && isTerminal(f) {
					fmt.Fprintln(f, runs(d))
				}
			}
			continue
		}
		if c.Name() == "machine" {
			c.AddCommand(machine.Command(), machine.BeforeStopCommand(), diskagent.Command())
		}
		root.AddCommand(c)
	}
	arrangeHelp(root)
	cli.AcceptYes(root)
	cli.ExplainUsageErrors(root)
	return root
}

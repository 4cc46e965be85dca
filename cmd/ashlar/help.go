package main

import (
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/admin/cli"
	"github.com/spf13/cobra"
)

// helpGroup is a section in the list of a command's subcommands.
type helpGroup struct {
	title    string
	commands []string
}

// helpGroups has the sections of the long lists. Cobra puts the remaining subcommands at the end.
var helpGroups = map[string][]helpGroup{
	"ashlar": {
		{"Start", []string{"dev", "setup", "status"}},
		{"Machines and disks", []string{"disk", "machine", "pool"}},
		{"Volumes and hosts", []string{"host", "session", "target", "volume"}},
		{"Backups and recovery", []string{"backup", "recover", "repository", "standby"}},
		{"Administration", []string{"apply", "cluster", "config", "context", "top", "user"}},
	},
	"ashlar cluster": {
		{"Inspect", []string{"events", "report", "space", "status", "tasks"}},
		{"Operate", []string{"notify", "shutdown", "upgrade"}},
		{"Security", []string{"audit", "rotate-ca", "rotate-seal-key", "set", "settings"}},
		{"Repair", []string{"recover", "salvage"}},
	},
}

// manualOnly are the commands that only a cluster without "ashlar setup" needs. The help does not list them, but the
// reference, the manual pages and the completion have them.
var manualOnly = []string{"ashlar cluster init", "ashlar cluster remove-metaserver", "ashlar machine join"}

// advanced are the commands for single daemons and for diagnosis. The help of "ashlar" has only their names.
var advanced = []string{"chunkserver", "console", "copyset", "csi", "etcd", "fsck", "gateway", "metadata", "metaserver", "selftest", "worker"}

// advancedPerLine keeps the list of the advanced commands within 80 columns.
const advancedPerLine = 7

const rootHelp = `.

On a new machine, run "ashlar setup". If something is wrong, "ashlar status"
says what it is and what to do.`

// arrangeHelp groups the commands in the help. Call it when the command tree is complete.
func arrangeHelp(root *cobra.Command) {
	root.Long = root.Short + rootHelp
	root.SetUsageFunc(printUsage)
	assignGroups(root)
}

func assignGroups(c *cobra.Command) {
	for _, g := range helpGroups[c.CommandPath()] {
		c.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, sub := range c.Commands() {
			if slices.Contains(g.commands, sub.Name()) {
				sub.GroupID = g.title
			}
		}
	}
	for _, sub := range c.Commands() {
		assignGroups(sub)
	}
}

// printUsage prints cobra's usage of a command, without the subcommands in manualOnly and advanced.
func printUsage(c *cobra.Command) error {
	var unlisted []*cobra.Command
	for _, sub := range c.Commands() {
		if slices.Contains(manualOnly, sub.CommandPath()) || !c.HasParent() && slices.Contains(advanced, sub.Name()) {
			unlisted = append(unlisted, sub)
			sub.Hidden = true
		}
	}
	err := cli.StandardUsage(c)
	for _, sub := range unlisted {
		sub.Hidden = false
	}
	switch {
	case !c.HasParent():
		c.Println("\nAdvanced commands, for single daemons and for diagnosis:")
		for names := range slices.Chunk(advanced, advancedPerLine) {
			c.Println("  " + strings.Join(names, "  "))
		}
	case len(unlisted) > 0:
		c.Printf("For daemons that are started by hand, \"man ashlar-%s\" lists more commands.\n", c.Name())
	}
	return err
}

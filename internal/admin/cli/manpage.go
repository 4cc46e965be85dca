package cli

import (
	"cmp"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"
)

// ManCommand returns the hidden command with which "make package" generates manual pages from the help texts. If date is
// zero, the pages have the current date.
func ManCommand(date time.Time) *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write a manual page for each command into DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			helpToMarkdown(c.Root())
			header := &doc.GenManHeader{Date: new(cmp.Or(date, time.Now())), Source: "ashlar " + c.Root().Version, Manual: "Ashlar Manual"}
			return doc.GenManTree(c.Root(), header, args[0])
		},
	}
}

// helpToMarkdown rewrites the help texts of a command and its subcommands for cobra/doc, which takes them for Markdown.
func helpToMarkdown(c *cobra.Command) {
	literal := func(text string) string { return "```\n" + strings.TrimRight(text, "\n") + "\n```\n" }
	c.DisableAutoGenTag = true
	c.Long = literal(cmp.Or(c.Long, c.Short+"."))

	// cobra/doc lists subcommands only by name.
	if c.HasAvailableSubCommands() {
		c.Long += "# COMMANDS\n"
	}
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			c.Long += "**" + sub.Name() + "**\n: " + sub.Short + "\n\n"
			helpToMarkdown(sub)
		}
	}

	// Its list of flags lacks the names of their values, so the list of --help replaces it.
	c.InitDefaultHelpFlag()
	c.Long += "# OPTIONS\n" + literal(c.Flags().FlagUsagesWrapped(100))
	c.LocalFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = true })
}

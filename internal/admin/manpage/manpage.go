// Package manpage generates manual pages from the help texts of the commands. Unlike cobra/doc, it needs no Markdown
// converter, and keeps the indented lines of a help text as they are.
package manpage

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Command returns the hidden command that "make package" runs. If date is zero, the pages have the current date.
func Command(date time.Time) *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write a manual page for each command into DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			return write(c.Root(), args[0], cmp.Or(date, time.Now()))
		},
	}
}

// write writes the pages of a command and its subcommands.
func write(c *cobra.Command, dir string, date time.Time) error {
	for _, sub := range subcommands(c) {
		if err := write(sub, dir, date); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, name(c)+".1"), []byte(page(c, date)), 0o644)
}

func subcommands(c *cobra.Command) []*cobra.Command {
	return slices.DeleteFunc(slices.Clone(c.Commands()), func(sub *cobra.Command) bool { return !sub.IsAvailableCommand() })
}

// name returns the name of a command's page, such as ashlar-volume-create.
func name(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

// page returns the page of a command in the format of man(7).
func page(c *cobra.Command, date time.Time) string {
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 %s \"ashlar %s\" \"Ashlar Manual\"\n.nh\n.ad l\n", strings.ToUpper(name(c)), date.Format(time.DateOnly), c.Root().Version)
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n.SH SYNOPSIS\n", name(c), escape(c.Short))
	flags := options(c)
	if !c.HasAvailableSubCommands() || flags != "" && c.HasParent() {
		fmt.Fprintf(&b, "%s\n.br\n", escape(c.UseLine()))
	}
	if c.HasAvailableSubCommands() {
		fmt.Fprintf(&b, "%s COMMAND\n", escape(c.CommandPath()))
	}
	section := func(title, text string) {
		if text != "" {
			b.WriteString(".SH " + title + "\n" + text)
		}
	}
	section("DESCRIPTION", paragraphs(cmp.Or(c.Long, c.Short+".")))
	section("COMMANDS", commands(c))
	section("OPTIONS", flags)
	section("EXAMPLES", paragraphs(c.Example))
	if c.HasParent() {
		section("SEE ALSO", ".BR "+escape(name(c.Parent()))+" (1)\n")
	}
	return b.String()
}

// commands lists the subcommands of a command, in the groups of its help.
func commands(c *cobra.Command) string {
	var b strings.Builder
	for _, g := range slices.Concat(c.Groups(), []*cobra.Group{{Title: "Other"}}) {
		members := slices.DeleteFunc(subcommands(c), func(sub *cobra.Command) bool { return sub.GroupID != g.ID })
		if len(members) > 0 && len(c.Groups()) > 0 {
			fmt.Fprintf(&b, ".SS %s\n", escape(strings.TrimSuffix(g.Title, ":")))
		}
		for _, sub := range members {
			fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", escape(name(sub)), escape(sub.Short))
		}
	}
	return b.String()
}

// options describes the flags of a command.
func options(c *cobra.Command) string {
	var b strings.Builder
	for _, set := range []*pflag.FlagSet{c.LocalFlags(), c.InheritedFlags()} {
		set.VisitAll(func(f *pflag.Flag) {
			if f.Hidden {
				return
			}
			value, usage := pflag.UnquoteUsage(f)
			syntax := "--" + f.Name
			if f.Shorthand != "" {
				syntax = "-" + f.Shorthand + ", " + syntax
			}
			if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
				usage += " (default " + f.DefValue + ")"
			}
			fmt.Fprintf(&b, ".TP\n\\fB%s\\fR \\fI%s\\fR\n%s\n", escape(syntax), escape(value), escape(usage))
		})
	}
	return b.String()
}

// paragraphs converts a help text. Indented lines are not filled.
func paragraphs(text string) string {
	var b strings.Builder
	for line := range strings.Lines(strings.Trim(text, "\n")) {
		line = strings.TrimRight(line, " \t\n")
		switch {
		case line == "":
			b.WriteString(".PP\n")
		case line[0] == ' ' || line[0] == '\t':
			b.WriteString(".nf\n" + escape(line) + "\n.fi\n")
		default:
			b.WriteString(escape(strings.TrimPrefix(line, "#### ")) + "\n") // cobra's own help has such headings
		}
	}
	return b.String()
}

// literals keeps troff from interpreting characters or replacing them with typographic ones, so that examples can be
// copied.
var literals = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`, "\t", "    ", "\n", " ")

// escape returns a text as one line that is not a troff request.
func escape(text string) string {
	text = literals.Replace(text)
	if strings.HasPrefix(text, ".") {
		return `\&` + text
	}
	return text
}

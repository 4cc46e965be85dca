package cli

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

// ManCommand returns the hidden command with which "make package" generates manual pages from the help texts. If date is
// zero, the pages have the current date. Unlike cobra/doc, it needs no Markdown converter, and keeps the indented lines of
// a help text as they are.
func ManCommand(date time.Time) *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write a manual page for each command into DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			return writeManPages(c.Root(), args[0], cmp.Or(date, time.Now()))
		},
	}
}

// writeManPages writes the pages of a command and its subcommands.
func writeManPages(c *cobra.Command, dir string, date time.Time) error {
	for _, sub := range manSubcommands(c) {
		if err := writeManPages(sub, dir, date); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, manName(c)+".1"), []byte(manPage(c, date)), 0o644)
}

func manSubcommands(c *cobra.Command) []*cobra.Command {
	return slices.DeleteFunc(slices.Clone(c.Commands()), func(sub *cobra.Command) bool { return !sub.IsAvailableCommand() })
}

// manName returns the name of a command's page, such as ashlar-volume-create.
func manName(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

// manPage returns the page of a command in the format of man(7).
func manPage(c *cobra.Command, date time.Time) string {
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 %s \"ashlar %s\" \"Ashlar Manual\"\n.nh\n.ad l\n", strings.ToUpper(manName(c)), date.Format(time.DateOnly), c.Root().Version)
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n.SH SYNOPSIS\n", manName(c), roffEscape(c.Short))
	flags := manOptions(c)
	if !c.HasAvailableSubCommands() || flags != "" && c.HasParent() {
		fmt.Fprintf(&b, "%s\n.br\n", roffEscape(c.UseLine()))
	}
	if c.HasAvailableSubCommands() {
		fmt.Fprintf(&b, "%s COMMAND\n", roffEscape(c.CommandPath()))
	}
	section := func(title, text string) {
		if text != "" {
			b.WriteString(".SH " + title + "\n" + text)
		}
	}
	section("DESCRIPTION", roffParagraphs(cmp.Or(c.Long, c.Short+".")))
	section("COMMANDS", manCommands(c))
	section("OPTIONS", flags)
	section("EXAMPLES", roffParagraphs(c.Example))
	if c.HasParent() {
		section("SEE ALSO", ".BR "+roffEscape(manName(c.Parent()))+" (1)\n")
	}
	return b.String()
}

// manCommands lists the subcommands of a command, in the groups of its help.
func manCommands(c *cobra.Command) string {
	var b strings.Builder
	for _, g := range slices.Concat(c.Groups(), []*cobra.Group{{Title: "Other"}}) {
		members := slices.DeleteFunc(manSubcommands(c), func(sub *cobra.Command) bool { return sub.GroupID != g.ID })
		if len(members) > 0 && len(c.Groups()) > 0 {
			fmt.Fprintf(&b, ".SS %s\n", roffEscape(strings.TrimSuffix(g.Title, ":")))
		}
		for _, sub := range members {
			fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", roffEscape(manName(sub)), roffEscape(sub.Short))
		}
	}
	return b.String()
}

// manOptions describes the flags of a command.
func manOptions(c *cobra.Command) string {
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
			fmt.Fprintf(&b, ".TP\n\\fB%s\\fR \\fI%s\\fR\n%s\n", roffEscape(syntax), roffEscape(value), roffEscape(usage))
		})
	}
	return b.String()
}

// roffParagraphs converts a help text. Indented lines are not filled.
func roffParagraphs(text string) string {
	var b strings.Builder
	for line := range strings.Lines(strings.Trim(text, "\n")) {
		line = strings.TrimRight(line, " \t\n")
		switch {
		case line == "":
			b.WriteString(".PP\n")
		case line[0] == ' ' || line[0] == '\t':
			b.WriteString(".nf\n" + roffEscape(line) + "\n.fi\n")
		default:
			b.WriteString(roffEscape(strings.TrimPrefix(line, "#### ")) + "\n") // cobra's own help has such headings
		}
	}
	return b.String()
}

// roffLiterals keeps troff from interpreting characters or replacing them with typographic ones, so that examples can be
// copied.
var roffLiterals = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`, "\t", "    ", "\n", " ")

// roffEscape returns a text as one line that is not a troff request.
func roffEscape(text string) string {
	text = roffLiterals.Replace(text)
	if strings.HasPrefix(text, ".") {
		return `\&` + text
	}
	return text
}

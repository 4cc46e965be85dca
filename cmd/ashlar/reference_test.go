package main

import (
	"cmp"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/internal/testsupport/reference"
)

// commandDoc is the section of a command in cli.md. Description, Aliases and Common are Markdown.
type commandDoc struct {
	Path, Short, Description, Usage, Aliases, Common, Example string

	Top   bool // a subcommand of the root
	Flags []flagDoc
}

type groupDoc struct {
	Title    string
	Commands []string
}

type flagDoc struct{ Name, Syntax, Default, Usage string }

// TestReferenceCLI does not use cobra/doc, which writes a file for each command and repeats the common flags in all of them.
func TestReferenceCLI(t *testing.T) {
	// The defaults of some flags come from the environment.
	t.Setenv("HOME", "$HOME")
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "ASHLAR_") || strings.HasPrefix(name, "XDG_") {
			t.Setenv(name, "") // restores it after the test
			os.Unsetenv(name)
		}
	}
	root := newRoot()
	root.InitDefaultCompletionCmd()
	commands := describeCommands(root)
	common := commonFlags(commands)
	for _, c := range commands {
		c.Common = commonException(c, common)
		c.Flags = slices.DeleteFunc(c.Flags, func(f flagDoc) bool { return slices.Contains(common, f) })
	}
	var groups []groupDoc
	for _, g := range helpGroups["ashlar"] {
		groups = append(groups, groupDoc{g.title, g.commands})
	}
	reference.Page(t, "cli.md", map[string]any{"Commands": commands, "Common": common, "Groups": groups})
}

// commonException says which common flags a command takes. It returns "" for a group, and for a command that takes all.
func commonException(c *commandDoc, common []flagDoc) string {
	var shared []string
	all := true
	for _, f := range common {
		if slices.Contains(c.Flags, f) {
			shared = append(shared, "`--"+f.Name+"`")
		}
		all = all && slices.ContainsFunc(c.Flags, func(own flagDoc) bool { return own.Name == f.Name })
	}
	switch {
	case all || c.Usage == c.Path+" COMMAND":
		return ""
	case len(shared) == 0:
		return "The [common flags](#common-flags) do not apply."
	}
	return "Of the [common flags](#common-flags), it takes only " + strings.Join(shared, ", ") + "."
}

// commonFlags returns the flags that at least a third of the commands have, with the same help and default.
func commonFlags(commands []*commandDoc) []flagDoc {
	uses := map[flagDoc]int{}
	for _, c := range commands {
		for _, f := range c.Flags {
			uses[f]++
		}
	}
	maps.DeleteFunc(uses, func(_ flagDoc, n int) bool { return n < len(commands)/3 })
	return slices.SortedFunc(maps.Keys(uses), func(a, b flagDoc) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Default+a.Usage, b.Default+b.Usage))
	})
}

// describeCommands describes all commands below parent, in the order of the help.
func describeCommands(parent *cobra.Command) (docs []*commandDoc) {
	for _, c := range parent.Commands() {
		if !c.IsAvailableCommand() {
			continue
		}
		d := &commandDoc{
			Path: c.CommandPath(), Short: c.Short, Description: helpMarkdown(cmp.Or(c.Long, c.Short+".")),
			Example: dedent(c.Example), Top: !parent.HasParent(),
		}
		if len(c.Aliases) > 0 {
			d.Aliases = "`" + strings.Join(c.Aliases, "`, `") + "`"
		}
		for _, set := range []*pflag.FlagSet{c.LocalFlags(), c.InheritedFlags()} {
			set.VisitAll(func(f *pflag.Flag) {
				if !f.Hidden {
					d.Flags = append(d.Flags, describeFlag(f))
				}
			})
		}
		if !c.HasAvailableSubCommands() || len(d.Flags) > 0 { // otherwise it is only a group
			d.Usage = c.UseLine()
		}
		if c.HasAvailableSubCommands() {
			d.Usage = strings.TrimSpace(d.Usage + "\n" + d.Path + " COMMAND")
		}
		docs = append(append(docs, d), describeCommands(c)...)
	}
	return docs
}

func describeFlag(f *pflag.Flag) flagDoc {
	value, usage := pflag.UnquoteUsage(f)
	d := flagDoc{Name: f.Name, Syntax: strings.TrimSpace("--" + f.Name + " " + value), Usage: usage}
	if f.Shorthand != "" {
		d.Syntax = "-" + f.Shorthand + ", " + d.Syntax
	}
	if !slices.Contains([]string{"0", "0s", "false", "[]"}, f.DefValue) {
		d.Default = f.DefValue
	}
	if slices.Contains(f.Annotations[cobra.BashCompOneRequiredFlag], "true") && !strings.Contains(usage, "required") {
		d.Usage += " (required)"
	}
	return d
}

// helpMarkdown converts a help text. Indented lines become code blocks.
func helpMarkdown(help string) string {
	var blocks []string
	for paragraph := range strings.SplitSeq(strings.TrimSpace(help), "\n\n") {
		indented := func(line string) bool { return strings.IndexAny(line, " \t") == 0 }
		for lines := strings.Split(paragraph, "\n"); len(lines) > 0; {
			n := 1
			for n < len(lines) && indented(lines[n]) == indented(lines[0]) {
				n++
			}
			if block := strings.Join(lines[:n], "\n"); indented(block) {
				blocks = append(blocks, "```\n"+dedent(block)+"\n```")
			} else {
				blocks = append(blocks, reference.Text(strings.TrimPrefix(block, "#### "))) // cobra's own help has such headings
			}
			lines = lines[n:]
		}
	}
	return strings.Join(blocks, "\n\n")
}

// dedent removes the indentation of the first line from all lines.
func dedent(text string) string {
	text = strings.Trim(text, "\n")
	rest := strings.TrimLeft(text, " \t")
	return strings.ReplaceAll(rest, "\n"+strings.TrimSuffix(text, rest), "\n")
}

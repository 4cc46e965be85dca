package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// usageError wraps an error from cobra or pflag with a clearer message.
type usageError struct {
	text string
	err  error
}

func (e *usageError) Error() string { return e.text }
func (e *usageError) Unwrap() error { return e.err }

// ExplainUsageErrors improves the usage errors of all commands below root. The errors of cobra and pflag neither name a
// missing argument nor suggest a similar flag. Call it once, when the command tree is complete.
//
// Invariant: cobra alone decides whether a command line is accepted. The error that is shown wraps cobra's.
func ExplainUsageErrors(root *cobra.Command) {
	if !root.HasParent() {
		root.SetFlagErrorFunc(explainFlagError)
		makeHelpStrict(root)
	}
	check := root.Args
	switch {
	case root.HasSubCommands():
		if check == nil {
			check = cobra.NoArgs // as cobra does for a root
		}
		root.Args = func(c *cobra.Command, given []string) error {
			if err := check(c, given); err != nil {
				return &usageError{unknownCommand(c, given), err}
			}
			return nil
		}
	case check != nil:
		root.Args = func(c *cobra.Command, given []string) error {
			if err := check(c, given); err != nil {
				return &usageError{explainArguments(c, given, err), err}
			}
			if err := c.ValidateRequiredFlags(); err != nil {
				if i := slices.IndexFunc(given, inQuotes); i >= 0 {
					return &usageError{fmt.Sprintf("%q was passed as one argument: remove the quotes", given[i]), err}
				}
				verb := "is"
				must := missingFlags(c)
				if len(must) > 1 {
					verb = "are"
				}
				return &usageError{fmt.Sprintf("%s %s missing: %s", strings.Join(must, " and "), verb, usageLine(c)), err}
			}
			return nil
		}
	}
	for _, c := range root.Commands() {
		ExplainUsageErrors(c)
	}
}

// usageLine returns the usage line of a command.
func usageLine(c *cobra.Command) string {
	return strings.TrimSpace(c.CommandPath() + " " + strings.Join(strings.Fields(c.Use)[1:], " "))
}

// explainArguments returns the error message for a missing or extra argument.
func explainArguments(c *cobra.Command, given []string, err error) string {
	var names []string
	for _, w := range strings.Fields(c.Use)[1:] {
		if strings.HasPrefix(w, "-") || strings.HasPrefix(w, "[") {
			break
		}
		names = append(names, w)
	}
	for _, g := range given {
		if inQuotes(g) {
			return fmt.Sprintf("%q was passed as one argument: remove the quotes", g)
		}
		if bare := strings.TrimLeft(g, "–—"); bare != g { // word processors replace -- with a long dash
			return fmt.Sprintf("%q begins with a long dash: use --%s", g, bare)
		}
	}
	switch {
	case len(given) < len(names):
		return fmt.Sprintf("%s is missing: %s", names[len(given)], usageLine(c))
	case len(given) > len(names):
		if must := missingFlags(c); len(must) == 1 && len(given) == len(names)+1 {
			return fmt.Sprintf("unexpected argument %q: use %s %s", given[len(names)], must[0], given[len(names)])
		}
		return fmt.Sprintf("unexpected argument %q: %s", given[len(names)], usageLine(c))
	}
	return err.Error()
}

// missingFlags returns the required flags that were not given.
func missingFlags(c *cobra.Command) []string {
	var names []string
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if must := f.Annotations[cobra.BashCompOneRequiredFlag]; len(must) > 0 && must[0] == "true" && !f.Changed {
			names = append(names, "--"+f.Name)
		}
	})
	return names
}

// makeHelpStrict makes "ashlar help" reject an unknown command.
func makeHelpStrict(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	for _, h := range root.Commands() {
		if h.Name() != "help" {
			continue
		}
		show := h.Run
		h.RunE = func(c *cobra.Command, words []string) error {
			if of, rest, err := root.Find(words); err == nil && len(rest) > 0 && of.HasSubCommands() {
				return errors.New(unknownCommand(of, rest))
			}
			show(c, words)
			return nil
		}
		h.Run = nil
	}
}

// explainFlagError rewrites a flag parsing error.
func explainFlagError(c *cobra.Command, err error) error {
	if c.HasSubCommands() && len(c.Flags().Args()) > 0 {
		return &usageError{unknownCommand(c, c.Flags().Args()), err} // the flag belongs to the unknown subcommand
	}
	var none *pflag.NotExistError
	var empty *pflag.ValueRequiredError
	var invalid *pflag.InvalidValueError
	switch {
	case errors.As(err, &none):
		return &usageError{unknownFlag(c, none), err}
	case errors.As(err, &empty):
		return &usageError{fmt.Sprintf("--%s needs a value: see %s --help", empty.GetFlag().Name, c.CommandPath()), err}
	case errors.As(err, &invalid):
		f, why := invalid.GetFlag(), errors.Unwrap(invalid).Error()
		switch f.Value.Type() {
		case "uint32", "uint64", "int", "int64":
			why = "expected a number"
		case "duration":
			why = "expected a duration with a unit, such as 15s, 2m or 1h"
		case "bool":
			why = "the flag takes no value: use --" + f.Name + " or omit it"
		}
		return &usageError{fmt.Sprintf("--%s %q: %s", f.Name, invalid.GetValue(), why), err}
	}
	return err
}

// inQuotes reports whether an argument looks like several that were quoted together.
func inQuotes(argument string) bool { return strings.Contains(argument, " --") }

// unknownFlag returns the error message for an unknown flag, suggesting similar ones.
func unknownFlag(c *cobra.Command, err *pflag.NotExistError) string {
	typed := "--" + err.GetSpecifiedName()
	name := err.GetSpecifiedName()
	if short := err.GetSpecifiedShortnames(); short != "" {
		typed = "-" + short
		name = short
	}
	if flag, _, several := strings.Cut(name, " "); several && c.Flags().Lookup(flag) != nil {
		return fmt.Sprintf("%q was passed as one argument: remove the quotes", typed)
	}
	if o := c.Flags().Lookup("output"); o != nil && (name == "json" || name == "table") {
		return fmt.Sprintf("unknown flag: %s: use -o %s", typed, name)
	}
	var near []string
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && similar(name, f.Name) {
			near = append(near, "--"+f.Name)
		}
	})
	if len(near) > 0 {
		return fmt.Sprintf("unknown flag: %s: did you mean %s?", typed, strings.Join(near, " or "))
	}
	return fmt.Sprintf("unknown flag: %s: see %s --help", typed, c.CommandPath())
}

// suggestionsMax limits the number of suggested commands.
const suggestionsMax = 6

// unknownCommand returns the error message for an unknown subcommand of c, suggesting similar ones.
func unknownCommand(c *cobra.Command, words []string) string {
	near := similarSubcommands(c, words[0])
	if len(near) == 0 && !c.HasParent() {
		near = verbFirstCommands(c, words)
	}
	text := fmt.Sprintf("unknown command %q for %q", words[0], c.CommandPath())
	if len(near) > 0 {
		return text + ": did you mean " + strings.Join(near[:min(len(near), suggestionsMax)], " or ") + "?"
	}
	var all []string
	for _, v := range c.Commands() {
		if v.IsAvailableCommand() {
			all = append(all, v.Name())
		}
	}
	return text + ": choose " + strings.Join(all, ", ")
}

// similarSubcommands returns the direct subcommands of c that a word may mean.
func similarSubcommands(c *cobra.Command, word string) []string {
	var out []string
	for _, v := range c.Commands() {
		if v.IsAvailableCommand() && (slices.Contains(v.SuggestFor, strings.ToLower(word)) || similar(word, v.Name())) {
			out = append(out, v.CommandPath())
		}
	}
	return out
}

// verbFirstCommands returns commands for words that begin with the verb: "create volume vm-1", "drain". It prefers commands in
// the group that the second word names, then commands with exactly that verb.
func verbFirstCommands(root *cobra.Command, words []string) []string {
	var grouped, named, all []string
	for _, group := range root.Commands() {
		for _, v := range group.Commands() {
			if !v.IsAvailableCommand() || v.Name() != words[0] && !v.HasAlias(words[0]) && !slices.Contains(v.SuggestFor, words[0]) {
				continue
			}
			all = append(all, v.CommandPath())
			if v.Name() == words[0] {
				named = append(named, v.CommandPath())
			}
			if len(words) > 1 && similar(words[1], group.Name()) {
				grouped = append(grouped, v.CommandPath())
			}
		}
	}
	for _, list := range [][]string{grouped, named} {
		if len(list) > 0 {
			return list
		}
	}
	return all
}

// similar reports whether typed may have been meant as name: it differs only in case, dashes or underscores, is a
// prefix, or is one or two letters off.
func similar(typed, name string) bool {
	bare := func(s string) string { return strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(s)) }
	typed, name = bare(typed), bare(name)
	if len(typed) < 2 {
		return false
	}
	return strings.HasPrefix(name, typed) || editDistance(typed, name) <= min(2, len(name)/3)
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}

// synonyms maps each command to the words that other tools use for it. Typing one of them suggests the command.
var synonyms = map[string][]string{
	"create": {"add", "new", "make", "import"},
	"delete": {"destroy", "del", "erase"},
	"remove": {"destroy", "del", "forget"},
	"list":   {"get", "all", "show", "info", "describe"},
	"show":   {"get", "describe", "status", "stat"},
	"status": {"health", "info", "show", "list", "get"},
	"resize": {"extend", "expand", "grow", "reduce", "shrink"},
	"bind":   {"attach", "connect", "map", "allow"},
	"unbind": {"detach", "disconnect", "unmap", "unexport", "deny"},
	"map":    {"attach", "add", "export"},
	"unmap":  {"detach", "unexport"},
	"allow":  {"grant", "acl", "chap"},
	"deny":   {"revoke", "disallow"},
	"move":   {"migrate", "relocate"},
	"drain":  {"evacuate", "evict", "out"},
	"verify": {"compare", "check"},
	"finish": {"finalize", "complete", "end"},

	"clone":    {"copy", "cp", "duplicate"},
	"rollback": {"revert", "restore", "undo"},
	"undelete": {"restore", "recover", "undo", "unremove"},
	"token":    {"add", "invite", "create"},
	"purge":    {"wipe", "empty", "trim"},
}

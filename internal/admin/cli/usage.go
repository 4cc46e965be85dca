package cli

import (
	"cmp"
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

// ExplainUsageErrors improves the usage errors of all commands below root. By itself, cobra does not name a missing
// argument, and suggests a similar command only at the top. Call it once, when the command tree is complete.
//
// Invariant: cobra alone decides whether a command line is accepted. The error that is shown wraps cobra's.
func ExplainUsageErrors(root *cobra.Command) {
	if !root.HasParent() {
		root.SetFlagErrorFunc(explainFlagError)
		makeHelpStrict(root)
	}
	check := root.Args
	if check == nil && root.HasSubCommands() {
		check = cobra.NoArgs // as cobra does for a root
	}
	if check != nil {
		root.Args = func(c *cobra.Command, given []string) error {
			if err := check(c, given); err != nil {
				return &usageError{explainArguments(c, given, err), err}
			}
			if err := c.ValidateRequiredFlags(); err != nil {
				return &usageError{fmt.Sprintf("%s is missing: %s", missingFlag(c), usageLine(c)), err}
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
	if c.HasSubCommands() {
		return unknownCommand(c, given[0])
	}
	var names []string
	for _, w := range strings.Fields(c.Use)[1:] {
		if strings.HasPrefix(w, "-") || strings.HasPrefix(w, "[") {
			break
		}
		names = append(names, w)
	}
	switch {
	case len(given) < len(names):
		return fmt.Sprintf("%s is missing: %s", names[len(given)], usageLine(c))
	case len(given) > len(names):
		return fmt.Sprintf("unexpected argument %q: %s", given[len(names)], usageLine(c))
	}
	return err.Error()
}

// missingFlag returns the first required flag that was not given.
func missingFlag(c *cobra.Command) (name string) {
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if slices.Contains(f.Annotations[cobra.BashCompOneRequiredFlag], "true") && !f.Changed {
			name = cmp.Or(name, "--"+f.Name)
		}
	})
	return name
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
				return errors.New(unknownCommand(of, rest[0]))
			}
			show(c, words)
			return nil
		}
		h.Run = nil
	}
}

// explainFlagError adds to an error of pflag where the flags are described.
func explainFlagError(c *cobra.Command, err error) error {
	if c.HasSubCommands() && len(c.Flags().Args()) > 0 {
		return &usageError{unknownCommand(c, c.Flags().Arg(0)), err} // the flag belongs to the unknown subcommand
	}
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		f := invalid.GetFlag()
		why := cmp.Or(expectedValues[f.Value.Type()], errors.Unwrap(invalid).Error())
		return &usageError{fmt.Sprintf("--%s %q: %s", f.Name, invalid.GetValue(), why), err}
	}
	return &usageError{fmt.Sprintf("%v: see %s --help", err, c.CommandPath()), err}
}

// expectedValues describes the types of flags whose own errors name a Go function.
var expectedValues = map[string]string{
	"uint32": "expected a number", "uint64": "expected a number", "int": "expected a number", "int64": "expected a number",
	"duration": "expected a duration with a unit, such as 15s, 2m or 1h",
	"bool":     "the flag takes no value",
}

// unknownCommand returns the error message for an unknown subcommand of c, with cobra's suggestions.
func unknownCommand(c *cobra.Command, word string) string {
	text := fmt.Sprintf("unknown command %q for %q", word, c.CommandPath())
	if line, ok := taskCommands[word]; ok && !c.HasParent() {
		return fmt.Sprintf("%s: did you mean %s %s?", text, c.CommandPath(), line)
	}
	c.SuggestionsMinimumDistance = 2 // cobra sets this default only for its own message
	if near := slices.Compact(c.SuggestionsFor(word)); len(near) > 0 {
		return fmt.Sprintf("%s: did you mean %s %s?", text, c.CommandPath(), strings.Join(near, " or "))
	}
	return fmt.Sprintf("%s: see %s --help", text, c.CommandPath())
}

// taskCommands maps the tasks that have no command of their own at the top to the command that does them.
var taskCommands = map[string]string{
	"import":  "volume create NAME --from SOURCE",
	"export":  "volume export VOLUME FILE",
	"migrate": "volume create NAME --from iscsi://HOST/TARGET/LUN for another SAN, or volume move for another pool",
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

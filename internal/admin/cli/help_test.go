package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// runLine runs a command line below a root, as the binary does.
func runLine(t *testing.T, line ...string) (string, error) {
	t.Helper()
	root := &cobra.Command{Use: "ashlar", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Commands()...)
	AcceptYes(root)
	ExplainUsageErrors(root)
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(line)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

// TestMissingArgument: the error names the argument and shows the whole line.
func TestMissingArgument(t *testing.T) {
	for line, want := range map[string]string{
		"volume show":             "NAME is missing: ashlar volume show NAME",
		"volume create --size 1G": "NAME is missing: ashlar volume create NAME --size SIZE",
		"target map --lun 1":      "TARGET is missing: ashlar target map TARGET VOLUME...",
		"volume delete a b":       `unexpected argument "b": ashlar volume delete NAME`,
		"volume list x":           `unexpected argument "x": ashlar volume list`,
	} {
		if _, err := runLine(t, strings.Fields(line)...); err == nil || strings.TrimSpace(err.Error()) != want {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}
}

// TestEveryChangeHasAnExample: a verb that changes something shows a line to copy.
func TestEveryChangeHasAnExample(t *testing.T) {
	reads := map[string]bool{"list": true, "show": true, "status": true, "verify": true}
	for _, g := range Commands() {
		for _, l := range leaves(g) {
			if !reads[l.Name()] && !l.Hidden && !strings.Contains(l.Example, "ashlar "+l.CommandPath()) {
				t.Errorf("%s has no example", l.CommandPath())
			}
		}
	}
}

// TestFlagValues: help names the value of a flag, and not its type in Go.
func TestFlagValues(t *testing.T) {
	for _, g := range Commands() {
		for _, l := range leaves(g) {
			l.Flags().VisitAll(func(f *pflag.Flag) {
				if name, _ := pflag.UnquoteUsage(f); name == f.Value.Type() && name != "SIZE" {
					t.Errorf("%s --%s takes a %s", l.CommandPath(), f.Name, name)
				}
			})
		}
	}
}

// TestHelpHasUsualTerms checks that the terms an administrator searches for appear in the help of the right command.
func TestHelpHasUsualTerms(t *testing.T) {
	for line, terms := range map[string][]string{
		"cluster tasks":            {"rebuild", "rebalance"},
		"copyset replace-peer":     {"rebuild"},
		"volume snapshot schedule": {"retention"},
		"volume bind":              {"multipath"},
	} {
		out, err := runLine(t, append(strings.Fields(line), "--help")...)
		for _, term := range terms {
			if err != nil || !strings.Contains(strings.ToLower(out), term) {
				t.Errorf("%s --help does not mention %q: %v", line, term, err)
			}
		}
	}
}

// TestHelpSeparatesConnectionFlags: the help lists each connection flag once, after the command's own flags.
func TestHelpSeparatesConnectionFlags(t *testing.T) {
	out, err := runLine(t, "disk", "remove", "--help")
	own, connection, found := strings.Cut(out, "\nConnection flags:\n")
	if err != nil || !found || !strings.Contains(own, "  --cancel ") || !strings.Contains(own, "  --timeout ") {
		t.Fatalf("%v:\n%s", err, out)
	}
	for _, name := range connectionFlags {
		flag := "  --" + name + " "
		if strings.Contains(own, flag) || strings.Count(connection, flag) != 1 {
			t.Errorf("--%s is misplaced:\n%s", name, out)
		}
	}
}

package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// runLine runs a command line below a root, as the binary does.
func runLine(t *testing.T, line ...string) (string, error) {
	t.Helper()
	root := &cobra.Command{Use: "ashlar", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Commands()...)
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
		"target map --lun 1":      "IQN is missing: ashlar target map IQN --lun N --volume NAME",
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
			if !reads[l.Name()] && !strings.Contains(l.Example, "ashlar "+l.CommandPath()) {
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

// TestComplete: the shell completes the names that the cluster has.
func TestComplete(t *testing.T) {
	_, address := metatest.ServeCluster(t)
	for line, want := range map[string]string{
		"volume show ": "v", "volume delete ": "v", "target map x --volume ": "v", "gateway remove ": "g", "copyset show ": "3",
		"target deny x --initiator ": "iqn.h", "target unmap x --lun ": "3\tv", "copyset replace-peer 3 --peer ": "1\ton chunkserver 1",
		"session list --gateway ": "g", "volume list -o ": "table", "volume unbind v --from ": "iqn.h",
		"volume create ": "--size", "volume create v --size ": ":4", "pool set p --replicas ": "1", "target allow x --chap-secret-file ": ":0",
	} {
		words := strings.Fields(line)
		args := append([]string{cobra.ShellCompRequestCmd, words[0], words[1], "--meta", address}, words[2:]...)
		out, err := runLine(t, append(args, "")...)
		if err != nil || !strings.HasPrefix(out, want) {
			t.Errorf("%s<TAB>: %q, %v", line, out, err)
		}
		const noFiles = "\n:4\n"
		if strings.Contains("\n"+out, noFiles) == strings.Contains(line, "-file ") {
			t.Errorf("%s<TAB> proposes files where none are meant, or none where they are: %q", line, out)
		}
	}
	if out, err := runLine(t, "volume", "ls", "--meta", address); err != nil || !strings.Contains(out, "NAME") {
		t.Errorf("volume ls: %q, %v", out, err)
	}
}

// TestWhomItHits: a verb that takes something away names the hosts that had it.
func TestWhomItHits(t *testing.T) {
	_, address := metatest.ServeCluster(t)
	for line, want := range map[string]string{
		"target unmap iqn.x --lun 3":                     "LUN 3 was removed from hosts that are logged in: iqn.h\n",
		"target allow iqn.x --initiator iqn.h --no-chap": "CHAP is no longer required for: iqn.h\n",
		"target allow iqn.x --initiator iqn.new":         "",
	} {
		out, err := runLine(t, append(strings.Fields(line), "--meta", address)...)
		if err != nil || !strings.Contains(out, want) || want == "" && strings.Contains(out, "CHAP is no longer") {
			t.Errorf("%s: %q, %v", line, out, err)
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

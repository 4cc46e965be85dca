package cli

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var errStrict = errors.New("strict")

// usageTree is a program with a group of verbs, a daemon that has verbs, and a command with an error of its own.
func usageTree() *cobra.Command {
	does := func(*cobra.Command, []string) error { return nil }
	root := &cobra.Command{Use: "prog", SilenceErrors: true, SilenceUsage: true, RunE: does}
	create := &cobra.Command{Use: "create NAME --size SIZE", Args: cobra.ExactArgs(1), RunE: does, SuggestFor: []string{"add"}}
	create.Flags().Uint32("size", 0, "")
	create.Flags().Bool("read-only", false, "")
	create.Flags().Duration("timeout", time.Second, "")
	create.Flags().StringP("output", "o", "table", "")
	_ = create.MarkFlagRequired("size")
	volume := &cobra.Command{Use: "volume", Args: cobra.NoArgs, RunE: does}
	volume.AddCommand(create, &cobra.Command{Use: "list", Args: cobra.NoArgs, RunE: does})
	daemon := &cobra.Command{Use: "daemon", Args: cobra.NoArgs, RunE: does}
	daemon.AddCommand(&cobra.Command{Use: "list", Args: cobra.NoArgs, RunE: does})
	strict := &cobra.Command{Use: "strict DIR", RunE: does, Args: func(c *cobra.Command, args []string) error {
		if cobra.ExactArgs(1)(c, args) != nil {
			return errStrict
		}
		return nil
	}}
	root.AddCommand(volume, daemon, strict)
	AcceptYes(root)
	ExplainUsageErrors(root)
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)
	return root
}

func runUsageTree(t *testing.T, line string) error {
	t.Helper()
	root := usageTree()
	root.SetArgs(strings.Fields(line))
	return root.ExecuteContext(t.Context())
}

// TestWrongLines: the error names the fault and the line that was meant.
func TestWrongLines(t *testing.T) {
	for line, want := range map[string]string{
		"volumes list":                      `unknown command "volumes" for "prog": did you mean prog volume?`,
		"import disk.raw":                   `unknown command "import" for "prog": did you mean prog volume create NAME --from SOURCE?`,
		"volume lst":                        `unknown command "lst" for "prog volume": did you mean prog volume list?`,
		"volume add v --size 1":             `unknown command "add" for "prog volume": did you mean prog volume create?`,
		"volume rename a b":                 `unknown command "rename" for "prog volume": see prog volume --help`,
		"daemon bogus --x":                  `unknown command "bogus" for "prog daemon": see prog daemon --help`,
		"help volume bogus":                 `unknown command "bogus" for "prog volume": see prog volume --help`,
		"volume create":                     `NAME is missing: prog volume create NAME --size SIZE`,
		"volume create v":                   `--size is missing: prog volume create NAME --size SIZE`,
		"volume create a b --size 5":        `unexpected argument "b": prog volume create NAME --size SIZE`,
		"volume create v --colour":          `unknown flag: --colour: see prog volume create --help`,
		"volume create v --size":            `flag needs an argument: --size: see prog volume create --help`,
		"volume create v --size x":          `--size "x": expected a number`,
		"volume create v --timeout 5":       `--timeout "5": expected a duration with a unit, such as 15s, 2m or 1h`,
		"volume create v --read-only=maybe": `--read-only "maybe": the flag takes no value`,
	} {
		if err := runUsageTree(t, line); err == nil || err.Error() != want {
			t.Errorf("%s\n got %v\nwant %s", line, err, want)
		}
	}
}

// TestSameErrors: the error of the command is inside, so that the exit status stays.
func TestSameErrors(t *testing.T) {
	if err := runUsageTree(t, "strict"); !errors.Is(err, errStrict) || err.Error() != "DIR is missing: prog strict DIR" {
		t.Errorf("got %v", err)
	}
	var none *pflag.NotExistError
	if err := runUsageTree(t, "volume list --x"); !errors.As(err, &none) {
		t.Errorf("got %v", err)
	}
}

// TestRightLines: lines that are right are taken as before.
func TestRightLines(t *testing.T) {
	for _, line := range []string{"", "volume", "daemon", "daemon list", "volume create v --size 5 -o json", "strict d", "help", "help volume create"} {
		if err := runUsageTree(t, line); err != nil {
			t.Errorf("%q: %v", line, err)
		}
	}
}

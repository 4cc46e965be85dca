package nodes

import (
	"bytes"
	"testing"

	"github.com/spf13/cobra"
	"go.uber.org/goleak"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/usage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// run runs "ashlar ARGS" and returns what it printed.
func run(t *testing.T, meta string, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	root := &cobra.Command{Use: "ashlar", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Commands()...)
	usage.ExplainUsageErrors(root)
	var out, errs bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&errs)
	root.SetArgs(append(args, "--meta", meta))
	err = root.ExecuteContext(t.Context())
	return out.String(), errs.String(), err
}

package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/hosts/selftest"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// errSelftest is returned if a target fails a check. The report has the details.
var errSelftest = errors.New("checks failed")

// SelftestCommand returns the command that tests an iSCSI target the way a host would.
func SelftestCommand() *cobra.Command {
	var o selftest.Options
	var output, writes, secretFile string
	c := &cobra.Command{
		Use:   "selftest windows|esxi|linux iscsi://[USER@]HOST[:PORT]/TARGET/LUN",
		Short: "Test any iSCSI target for compatibility with Windows, ESXi or Linux",
		Long: `Test any iSCSI target for compatibility with Windows, ESXi or Linux.

The command logs in as such a host would, runs the checks that the host's vendor
publishes, and prints each result, with a remedy for failures.

Without --allow-writes, the logical unit is not modified. With it, the given
blocks are OVERWRITTEN, reservations are taken and cleared, and the logical unit
is reset, so use a logical unit that nothing else is using.

The exit status is 1 if a check failed.`,
		Args: cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			if output != "table" && output != "json" {
				return fmt.Errorf("-o %q: choose table or json", output)
			}
			var err error
			o.Profile = args[0]
			if o.URL, err = selftest.ParseURL(args[1]); err != nil {
				return err
			}
			if o.Writes, err = selftest.ParseRange(writes); err != nil {
				return fmt.Errorf("--allow-writes: %w", err)
			}
			if secretFile != "" {
				b, err := format.ReadFile(secretFile, secretFileMax)
				if err != nil {
					return fmt.Errorf("--secret-file: %w", err)
				}
				o.URL.Secret = strings.TrimRight(string(format.ToUTF8(b)), "\r\n")
			}
			if (o.URL.User == "") != (o.URL.Secret == "") {
				return errors.New("CHAP requires both a user and a secret: specify USER@ in the URL and --secret-file")
			}
			ctx, stderr := startStatus(c.Context(), c.OutOrStdout(), c.ErrOrStderr(), output == "json")
			defer stderr.Stop()
			o.Began = func(check string) (end func()) {
				return awaited.On(ctx, awaited.Named(fmt.Sprintf("%s to respond (%s)", o.URL.Portal, check)))
			}
			r, err := selftest.Run(ctx, o)
			if err != nil {
				return err
			}
			return finishSelftest(c.OutOrStdout(), r, output == "json")
		},
	}
	c.AddCommand(selftestClones())
	c.ValidArgsFunction = func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return []string{"windows", "esxi", "linux"}, cobra.ShellCompDirectiveNoFileComp
	}
	f := c.Flags()
	f.StringVar(&writes, "allow-writes", "", "allow overwriting the blocks `FIRST-LAST` (at least 4 MiB), or all")
	f.StringVar(&o.Initiator, "initiator", "iqn.2026-11.dev.ashlar:selftest", "initiator `NAME` to log in with; the second test host appends .other")
	f.StringVar(&secretFile, "secret-file", "", "read the CHAP secret of the user in the URL from `FILE`")
	f.DurationVar(&o.Timeout, "timeout", 10*time.Second, "wait at most `DURATION` for each response, such as 10s")
	f.StringVarP(&output, "output", "o", "table", "output `FORMAT`: table or json")
	return c
}

// finishSelftest prints a report, and returns an error if a check has failed.
func finishSelftest(w io.Writer, r *selftest.Report, asJSON bool) error {
	if err := printSelftestReport(w, r, asJSON); err != nil || r.Failed == 0 {
		return err
	}
	return fmt.Errorf("%d of %d %w", r.Failed, len(r.Results), errSelftest)
}

// printSelftestReport prints a report as JSON, or as a list in which each failure has its remedy.
func printSelftestReport(w io.Writer, r *selftest.Report, asJSON bool) error {
	if asJSON {
		return printJSON(w, r)
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, x := range r.Results {
		writeRow(t, strings.ToUpper(string(x.Verdict)), x.Area, x.Check, x.Found)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	for _, x := range r.Results {
		if x.Verdict == selftest.Fail {
			fmt.Fprintf(w, "\n%s, %s\n  expected: %s\n  found:    %s\n  %s\n", x.Area, x.Check, format.Escape(x.Expected), format.Escape(x.Found), x.Advice)
		}
	}
	_, err := fmt.Fprintf(w, "\n%s: %d passed, %d failed, %d skipped\n", r.Profile, r.Passed, r.Failed, r.Skipped)
	return err
}

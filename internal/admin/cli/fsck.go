package cli

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

const (
	// fsckFindings is the exit status of a check with findings, fsckUnchecked that of a check that could not run.
	fsckFindings  = 1
	fsckUnchecked = 2
	// fsckProgressEvery is the interval between progress lines.
	fsckProgressEvery = 5 * time.Second
)

// FsckCommand returns the command that checks the data directory of a chunkserver.
func FsckCommand() *cobra.Command {
	var output string
	var data, noData bool
	c := &cobra.Command{
		Use:   "fsck DIR",
		Short: "Check the data directory of a stopped chunkserver",
		Long: `Check the data directory of a stopped chunkserver.

The command verifies the identity of the directory, every raft log record, that
the index and the data file agree on the blocks in use, and every block's
checksum. It changes nothing, so the file system may be mounted read-only.

To repair damaged blocks from other replicas, run "ashlar chunkserver scrub".
For other damage, replace the peer with "ashlar copyset replace-peer".

The exit status is 0 if the directory is clean, and 1 if damage was found. It is
2 if the check could not run because the directory is in use, is not a
chunkserver's, is not readable, or was written by a newer release.`,
		Args: func(c *cobra.Command, args []string) error {
			if err := cobra.ExactArgs(1)(c, args); err != nil {
				return &ExitError{Status: fsckUnchecked, Err: err}
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			unchecked := func(err error) error { return &ExitError{Status: fsckUnchecked, Err: err} }
			if output != "table" && output != "json" {
				return unchecked(fmt.Errorf("-o %q: choose table or json", output))
			}
			ctx, stderr := startStatus(c.Context(), c.OutOrStdout(), c.ErrOrStderr(), output == "json")
			defer stderr.Stop()
			defer awaited.On(ctx, awaited.Named("the check of "+args[0]+" to end"))()
			r, err := chunkserver.Fsck(ctx, filepath.Clean(args[0]), data && !noData, fsckProgress(stderr))
			if err != nil {
				return unchecked(err)
			}
			if err := printFsck(c.OutOrStdout(), r, output == "json"); err != nil {
				return unchecked(err)
			}
			if r.Total > 0 {
				return &ExitError{Status: fsckFindings, Err: errors.New("the check found damage")}
			}
			return nil
		},
	}
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return &ExitError{Status: fsckUnchecked, Err: explainFlagError(c, err)}
	})
	c.ValidArgsFunction = func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return nil, cobra.ShellCompDirectiveFilterDirs
	}
	c.Flags().StringVarP(&output, "output", "o", "table", "output `FORMAT`: table or json")
	c.Flags().BoolVar(&data, "data", true, "read all blocks and verify their checksums")
	c.Flags().BoolVar(&noData, "no-data", false, "same as --data=false")
	return c
}

// fsckProgress returns a function that prints the progress to w every fsckProgressEvery.
func fsckProgress(w io.Writer) func(done, total int64) {
	last := time.Now()
	return func(done, total int64) {
		if now := time.Now(); now.Sub(last) >= fsckProgressEvery && total > 0 {
			last = now
			_, _ = fmt.Fprintf(w, "%d of %d MiB read (%d%%)\n", done>>20, total>>20, 100*done/total)
		}
	}
}

func printFsck(w io.Writer, r *chunkserver.FsckReport, asJSON bool) error {
	if asJSON {
		return printJSON(w, r)
	}
	for _, f := range r.Findings {
		if _, err := fmt.Fprintln(w, f); err != nil {
			return err
		}
	}
	if more := r.Total - len(r.Findings); more > 0 {
		if _, err := fmt.Fprintf(w, "and %d more\n", more); err != nil {
			return err
		}
	}
	result := "clean"
	if r.Total > 0 {
		result = fmt.Sprintf("%d findings", r.Total)
	}
	_, err := fmt.Fprintf(w, "chunkserver %d: %d copysets, %d blocks and %d of the log, %d verified, %d log segments: %s\n",
		r.Chunkserver, r.Copysets, r.Blocks, r.Sideloaded, r.Verified, r.Segments, result)
	return err
}

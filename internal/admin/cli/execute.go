package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Execute runs a command line.
func Execute(ctx context.Context, root *cobra.Command, args []string) error {
	root.SetArgs(args)
	if slices.Contains(args, cobra.ShellCompRequestCmd) || slices.Contains(args, cobra.ShellCompNoDescRequestCmd) {
		registerFlagCompletions(root)
	}
	WarnOfDroppedValues(root, args)
	c, err := root.ExecuteContextC(ctx)
	if err = CheckFailure(c, args, err); err != nil && wantsJSON(c, args) {
		return jsonError{err}
	}
	return err
}

// Report prints the error of Execute, which may be nil, and returns the exit status.
func Report(stderr io.Writer, err error) int {
	if err == nil {
		return 0
	}
	exit := &ExitError{Status: 1, Err: err}
	errors.As(err, &exit)
	switch {
	case exit.Err == nil:
	case errors.As(err, new(jsonError)):
		printErrorJSON(stderr, err)
	default:
		fmt.Fprintf(stderr, "ashlar: %s\n", format.EscapeLines(err.Error()))
	}
	return exit.Status
}

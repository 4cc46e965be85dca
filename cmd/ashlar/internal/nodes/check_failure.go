package nodes

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
)

// CheckFailure reports a failed "cluster status --check" as monitoring systems expect: the reason is the first line on
// stdout, a cluster that does not respond is CRITICAL, and anything else is UNKNOWN. c is the command that the command
// line args selected, and err its result. The result of any other command is returned unchanged.
func CheckFailure(c *cobra.Command, args []string, err error) error {
	group := c.CommandPath() == "ashlar cluster" // "status" is misspelled
	if err == nil || errors.As(err, new(*verb.ExitError)) || !group && c.CommandPath() != "ashlar cluster status" || !hasCheck(args) {
		return err
	}
	word, exit := "UNKNOWN", checkUnknown
	if code := status.Code(err); code == codes.DeadlineExceeded || code == codes.Unavailable {
		word, exit = "CRITICAL", checkCritical
	}
	if output := c.Flag("output"); output == nil || output.Value.String() != "json" {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		verb.WriteRow(c.OutOrStdout(), word+": "+reason)
	}
	return &verb.ExitError{Status: exit, Err: err}
}

// hasCheck reports whether a command line has --check. The parsed flag cannot tell, because parsing stops at the first mistake.
func hasCheck(args []string) bool {
	check := false
	for _, a := range args {
		if name, value, _ := strings.Cut(a, "="); name == "--check" {
			on, err := strconv.ParseBool(value)
			check = on || err != nil
		}
	}
	return check
}

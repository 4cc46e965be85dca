package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
)

// TestWaitLastsWhileWorkAdvances: the default limit of --wait counts only time without progress, and --timeout all time.
func TestWaitLastsWhileWorkAdvances(t *testing.T) {
	const limit, needs = time.Minute, 10 * time.Minute
	for _, c := range []struct {
		flags          string
		advances, ends time.Duration
		want           string
	}{
		{"--wait", needs, needs, ""},
		{"--wait", 5 * time.Minute, 6 * time.Minute, "the copy has made no progress for 60 s, but was not canceled. ashlar cluster status shows why."},
		{"--wait --timeout 3m", needs, 3 * time.Minute, "timed out after 3m0s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			step := func(context.Context) (progress, error) {
				done := min(time.Since(began), c.advances)
				return progress{Position: fmt.Sprint(done), Done: done >= needs}, nil
			}
			command := newLocalCommand("copy", "", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
				return inv.follow(ctx, work{Name: "the copy", Resume: inv.sameCommand()}, step)
			})
			waitWhileProgressing(command, command.Flags().Bool("wait", false, ""), limit)
			command.SetOut(io.Discard)
			command.SetErr(io.Discard)
			command.SetArgs(strings.Fields(c.flags))

			err := command.ExecuteContext(t.Context())
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) || time.Since(began) != c.ends {
				t.Errorf("%s: after %v: %v", c.flags, time.Since(began), err)
			}
		})
	}
}

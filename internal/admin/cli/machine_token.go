package cli

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// machineTokenOut is a new machine token in JSON.
type machineTokenOut struct {
	tokenOut
	Command string `json:"command"`
}

func machineToken() *cobra.Command {
	var roles []string
	var expires string
	c := newCommand("token", "Print a command that lets one machine join the cluster", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		life, err := parseDurationFlag("expires", expires)
		if err != nil {
			return err
		}
		for n := range roles {
			roles[n] = strings.TrimSpace(roles[n])
		}
		r, err := inv.Trust.InviteMachine(ctx, &metav1.InviteMachineRequest{Roles: roles, ValidSeconds: uint64(life.Seconds())})
		if err != nil {
			return err
		}
		return printJoinCommand(inv, r, slices.Contains(roles, string(trust.Chunkserver)))
	})
	c.Long = c.Short + `.

The token in the command is valid for one machine. If stdout is not a terminal,
it gets only the token. For daemons that are started by hand, give the token to
"ashlar machine join" instead.

The roles are metaserver, chunkserver, gateway and worker. A machine with the
role metaserver also runs a worker. With no other role, it is the witness that a
pool with two replicas needs beside two machines with disks.`
	c.Example = "  ashlar machine token\n  ashlar machine token --roles gateway | ssh root@m4 ashlar setup --join -"
	c.Flags().StringSliceVar(&roles, "roles", machine.Default().Roles, "comma-separated `ROLES` of all daemons on the machine")
	c.Flags().StringVar(&expires, "expires", "1h", "the token expires after `DURATION`")
	return c
}

// printJoinCommand prints the command for a person, and only the token for a program. A program's stderr often ends up
// in a log, so the token is not repeated there.
func printJoinCommand(inv *invocation, r *metav1.InviteReply, disks bool) error {
	o := machineTokenOut{tokenOut{r.GetInvitation(), r.GetExpiresUnixMs()}, setup.JoinCommand(r.GetInvitation())}
	line := o.Command
	advice := "Run this command as root on the new machine."
	if !isTerminal(inv.Out) {
		line = o.Token
		advice = `As root on the new machine, run "` + setup.JoinCommand("TOKEN") + `".`
	}
	if disks {
		advice += " It asks for the disks, unless you add --disk. A reinstalled machine finds its own."
	}
	defer inv.Err.Note("%s The token is shown only once. Expires: %s.", advice, utcTime(r.GetExpiresUnixMs()))
	return inv.Print(o, func(w io.Writer) { writeRow(w, line) })
}

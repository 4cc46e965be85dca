package cli

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func machineCommand() *cobra.Command {
	return newGroup("machine", "Manage machines, their disks and their certificates",
		machineToken(), machineJoin(), machineList(), machineShow(), machineRemove())
}

func machineToken() *cobra.Command {
	var roles []string
	var expires string
	c := newCommand("token", "Create a token that lets one machine join the cluster", cobra.NoArgs, func(ctx context.Context, s *session, _ []string) error {
		life, err := parseDurationFlag("expires", expires)
		if err != nil {
			return err
		}
		for n := range roles {
			roles[n] = strings.TrimSpace(roles[n])
		}
		r, err := s.Trust.InviteMachine(ctx, &metav1.InviteMachineRequest{Roles: roles, ValidSeconds: uint64(life.Seconds())})
		if err != nil {
			return err
		}
		return printToken(s, r, "As root on the new machine, run \"ashlar machine join -\", paste the token, and press Ctrl-D.")
	})
	c.Example = "  ashlar machine token --roles chunkserver,gateway"
	c.Flags().StringSliceVar(&roles, "roles", nil, "comma-separated `ROLES` of all daemons on the machine: metaserver, chunkserver, gateway")
	c.Flags().StringVar(&expires, "expires", "1h", "the token expires after `DURATION`")
	requireFlag(c, "roles")
	return c
}

package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

func machineRemove() *cobra.Command {
	force := false
	c := newCommand("remove MACHINE", "Stop a machine's daemons and revoke its certificate", cobra.ExactArgs(1),
		func(ctx context.Context, s *session, args []string) error {
			return removeMachine(ctx, s, args[0], force)
		})
	c.Example = "  ashlar machine remove machine-21"
	c.Flags().BoolVar(&force, "force", false, "remove the machine even if copysets lose their quorum")
	setDefaultTimeout(c, time.Minute)
	return c
}

func removeMachine(ctx context.Context, s *session, name string, force bool) error {
	m, err := findMachine(ctx, s, name)
	if err != nil {
		return err
	}
	if m != nil && m.GetId() == s.Identity.Machine().ID {
		return fmt.Errorf("this command is authenticated with the certificate of %s: run it on another metaserver's machine, or use a token", m.GetName())
	}
	if _, err := s.Trust.RemoveMachine(ctx, &metav1.RemoveMachineRequest{Name: name, Force: force}); err != nil {
		return err
	}
	if len(m.GetDaemons()) > 0 {
		s.Err.Note("Stopping these daemons: %s.", format.List(m.GetDaemons()))
	}
	end := awaited.On(ctx, awaited.Named("the daemons of "+name+" to stop"))
	err = pollUntil(ctx, func() (bool, error) {
		left, err := findMachine(ctx, s, m.GetId())
		return left == nil, err
	})
	if end(); err != nil {
		return err
	}
	r, err := awaitConfirmation(ctx, s)
	if err != nil {
		return err
	}
	if r.GetTrust().GetAccess() != metav1.Access_ACCESS_CLOSED {
		s.Err.Note("The cluster is not closed, so the machine can still connect without its certificate.")
	}
	if slices.Contains(m.GetRoles(), string(trust.Metaserver)) {
		s.Err.Note("The machine had the seal key. If it may be compromised, replace the keys: see docs/security.md.")
	}
	return printRemovedName(s, "Machine", name)
}

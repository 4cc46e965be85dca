package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// machineOut is a machine in JSON.
type machineOut struct {
	ID            string   `json:"id"`
	Name          string   `json:"name"`
	Address       string   `json:"address"`
	Roles         []string `json:"roles"`
	Daemons       []string `json:"daemons"`
	Leaving       bool     `json:"leaving"`
	JoinedUnixMs  int64    `json:"joined_unix_ms"`
	ExpiresUnixMs int64    `json:"expires_unix_ms"`
}

func newMachineOut(m *metav1.Machine) machineOut {
	return machineOut{m.GetId(), m.GetName(), m.GetAddress(), m.GetRoles(), orEmpty(m.GetDaemons()), m.GetLeaving(), m.GetJoinedUnixMs(), m.GetExpiresUnixMs()}
}

func machineCommand() *cobra.Command {
	return newGroup("machine", "Manage machines and their certificates",
		machineToken(), machineJoin(), machineList(), machineRemove())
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

func machineList() *cobra.Command {
	return newCommand("list", "List machines with their roles and daemons", cobra.NoArgs, func(ctx context.Context, s *session, _ []string) error {
		r, err := s.Trust.ListMachines(ctx, &metav1.ListMachinesRequest{})
		if err != nil {
			return err
		}
		out := []machineOut{}
		for _, m := range r.GetMachines() {
			out = append(out, newMachineOut(m))
		}
		return s.Print(out, func(w io.Writer) {
			writeRow(w, "NAME", "ADDRESS", "ROLES", "CERTIFICATE ENDS", "DAEMONS")
			for _, m := range out {
				writeRow(w, m.Name, m.Address, strings.Join(m.Roles, ","), utcTime(m.ExpiresUnixMs), format.List(m.Daemons))
			}
		})
	})
}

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

// findMachine returns the machine with the given name or ID, or nil if there is none.
func findMachine(ctx context.Context, s *session, name string) (*metav1.Machine, error) {
	r, err := s.Trust.ListMachines(ctx, &metav1.ListMachinesRequest{})
	for _, m := range r.GetMachines() {
		if m.GetName() == name || m.GetId() == name {
			return m, nil
		}
	}
	return nil, err
}

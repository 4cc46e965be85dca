package cli

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/access"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/nodes"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/top"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
)

// Commands returns all groups of administrative commands. Each subcommand has its own flags, so it can be put below
// another command.
func Commands() []*cobra.Command {
	return slices.Concat([]*cobra.Command{volumeCommand(), targetCommand(), sessionCommand(), top.TopCommand()}, nodes.Commands(), access.Commands())
}

// session is one running command.
type session struct{ *verb.Session }

// leaf makes a command that runs f with a connection.
func leaf(use, short string, args cobra.PositionalArgs, f func(context.Context, *session, []string) error) *cobra.Command {
	return verb.NewCommand(use, short, args, func(ctx context.Context, s *verb.Session, args []string) error { return f(ctx, &session{s}, args) })
}

// Package nodes has the administrator's commands for the cluster itself: its state, chunkservers, gateways and
// copysets.
package nodes

import (
	"context"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
	"github.com/spf13/cobra"
)

// Commands returns the commands cluster, chunkserver, gateway and copyset.
func Commands() []*cobra.Command {
	return []*cobra.Command{clusterCommand(), chunkserverCommand(), gatewayCommand(), copysetCommand()}
}

// session is one running command.
type session struct{ *verb.Session }

// leaf makes a command that runs f with a connection.
func leaf(use, short string, args cobra.PositionalArgs, f func(context.Context, *session, []string) error) *cobra.Command {
	return verb.NewCommand(use, short, args, func(ctx context.Context, s *verb.Session, args []string) error { return f(ctx, &session{s}, args) })
}

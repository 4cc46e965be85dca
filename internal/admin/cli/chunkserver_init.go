package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/chunkserver"
)

// initDirOut is the result of "chunkserver init" in JSON.
type initDirOut struct {
	Dir string `json:"dir"`
	// Changed is false if the chunkserver already accepted the directory.
	Changed bool `json:"changed"`
}

func chunkserverInit() *cobra.Command {
	var c *cobra.Command
	c = newLocalCommand("init DIR", "Confirm that a data directory is new, although its former disk is not mounted", cobra.ExactArgs(1),
		func(_ context.Context, inv *invocation, args []string) error {
			identity := c.Flag("identity-dir").Value.String()
			if identity == "" {
				return errors.New("--identity-dir is empty: specify the identity-dir of the chunkserver's configuration")
			}
			changed, err := chunkserver.InitDir(args[0], identity)
			if err != nil {
				return fmt.Errorf("cannot confirm %s: %w. Run the command on the chunkserver's machine, as root or as the chunkserver's user", args[0], err)
			}
			return inv.Print(initDirOut{Dir: args[0], Changed: changed}, func(w io.Writer) {
				if changed {
					fmt.Fprintf(w, "%s is confirmed. Start the chunkserver: it will store its data there.\n", args[0])
					return
				}
				fmt.Fprintf(w, "%s needs no confirmation: a chunkserver with the identity-dir %s accepts it.\n", args[0], identity)
			})
		})
	c.Long = `Confirm that a data directory is new, although its former disk is not mounted.

A chunkserver remembers where its disk was mounted. If nothing is mounted there,
it refuses to start, because it would rebuild its replicas onto the system disk.
Run this command on the chunkserver's machine if the directory is meant to be on
that file system from now on. It changes nothing in the directory.

A new or emptied disk that is mounted in the same place needs no confirmation.`
	c.Example = "  ashlar chunkserver init /srv/disk-1"

	addIdentityFlag(c)
	return c
}

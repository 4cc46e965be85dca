package cli

import (
	"context"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// reserveFlag adds --reserve to a command that creates a volume. The result returns its value, or nil if the pool decides.
func reserveFlag(c *cobra.Command) func() *bool {
	reserve := c.Flags().Bool("reserve", false, "keep space for the whole volume (default: the pool's --reserve-volumes)")
	return func() *bool {
		if !c.Flags().Changed("reserve") {
			return nil
		}
		return reserve
	}
}

func volumeSet() *cobra.Command {
	q := &metav1.ReserveVolumeRequest{}
	c := newCommand("set NAME --reserve[=false]", "Reserve the space of a volume, or make it thin", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.Name = args[0]
			v, err := inv.Admin.ReserveVolume(ctx, q)
			if err != nil {
				return err
			}
			return inv.printVolume(v)
		})
	c.Long = c.Short + `.

A write to a reserved volume never fails for lack of space. The disks keep its
whole size from other volumes, and the command fails if they lack that space.
A snapshot of a reserved volume needs space for all that was written since the
last one. Hosts keep running, and no data is copied.`
	c.Example = "  ashlar volume set db --reserve\n  ashlar volume set db --reserve=false"
	c.Flags().BoolVar(&q.Reserve, "reserve", false, "keep space for the whole volume")
	requireFlag(c, "reserve")
	setDefaultTimeout(c, workTimeout)
	return c
}

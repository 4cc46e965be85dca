package cli

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func volumeAccept() *cobra.Command {
	var all bool
	args := func(c *cobra.Command, names []string) error {
		if !all {
			return cobra.MinimumNArgs(1)(c, names)
		}
		return nil
	}
	c := newCommand("accept NAME", "Release volumes to their hosts after a salvage or a metadata restore", args,
		func(ctx context.Context, inv *invocation, names []string) error {
			if all && len(names) > 0 {
				return errors.New("specify either volume names or --all")
			}
			return inv.acceptVolumes(ctx, names)
		})
	c.Long = c.Short + `.

After a salvage, the last writes to a volume may be missing. Unmount it on its
hosts, accept it, and check its file system before you use it again. Specify
several names, or --all for every volume that a salvage has withheld.

After a metadata restore, a volume of clustered hosts, such as a Windows
Failover Cluster, is withheld too. Such hosts fence each other with
reservations. If a host was fenced after the backup was taken, both sides could
write after the restore. Check that only one side is running, and accept the
volume by name.

The command also finishes an import that was in progress at the time of the
backup, and skips a comparison of the volume with its copysets that cannot
finish. "ashlar cluster status" lists the volumes that need to be accepted, and
why. It also releases a volume on which release 0.6.0 has left a SANITIZE unfinished.`
	c.Example = "  ashlar volume accept shared-1\n  ashlar volume accept db-1 db-2\n  ashlar volume accept --all"
	c.Flags().BoolVar(&all, "all", false, "accept all volumes that a salvage has withheld")
	return c
}

// acceptVolumes accepts volumes, or all that a salvage has withheld if there are no names. One that is rejected does not
// keep the others from being accepted.
func (inv *invocation) acceptVolumes(ctx context.Context, names []string) error {
	single := len(names) == 1
	if len(names) == 0 {
		r, err := inv.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
		if err != nil {
			return err
		}
		for _, v := range r.GetVolumes() {
			if v.GetWithheld() {
				names = append(names, v.GetName())
			}
		}
	}
	out := []volumeOut{}
	salvaged := false
	var failed error
	defer func() {
		if salvaged {
			inv.Err.Note("A salvage may have lost the last writes: check the file system (fsck, chkdsk) before you mount it.")
		}
	}()
	for _, name := range names {
		v, err := inv.Admin.AcceptVolume(ctx, &metav1.AcceptVolumeRequest{Name: name})
		salvaged = salvaged || v.GetSalvage() != 0
		switch {
		case err == nil && single:
			return inv.printVolume(v)
		case err == nil:
			out = append(out, newVolumeOut(v))
		case single || ctx.Err() != nil:
			return err
		case failed != nil:
			inv.Err.Note("%v", explainError(err, ""))
		default:
			failed = err
		}
	}
	if len(names) == 0 {
		inv.Err.Note("No volume is withheld after a salvage.")
	}
	err := inv.Print(out, func(w io.Writer) {
		for _, v := range out {
			writeRow(w, "volume "+v.Name+" accepted")
		}
	})
	if failed != nil {
		return failed
	}
	return err
}

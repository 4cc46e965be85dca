package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// diskAddOut is the result of "machine disk add" in JSON.
type diskAddOut struct {
	Disks    []localDiskOut `json:"disks"`
	Warnings []string       `json:"warnings"`
}

const encryptUsage = "encrypt the devices that are formatted, and refuse disks that are not encrypted (default: encrypt if the cluster does)"

func machineDiskAdd() *cobra.Command {
	var request disks.Request
	var erase, encrypt bool
	var c *cobra.Command
	c = newCommand("add DISK...", "Add disks to this machine", cobra.MinimumNArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		request.Paths = args
		if c.Flags().Changed("encrypt") {
			request.Encrypt = &encrypt
		}
		cfg, plan, err := setup.AddDisks(ctx, inv.ownCluster(), request, erase, inv.Err.Note)
		if err != nil {
			return err
		}
		o := diskAddOut{Warnings: orEmpty(plan.Warnings)}
		service, _ := machine.Status(cfg) // nil shows as unknown
		for _, d := range plan.Disks {
			o.Disks = append(o.Disks, newLocalDiskOut(cfg, d.Disk, disks.Inspect(d.Dir), service, nil))
		}
		return inv.Print(o, func(w io.Writer) { localDiskTable(w, o.Disks) })
	})
	c.Long = c.Short + `.

DISK is an empty directory on a mounted file system, or a block device. Each
disk gets a chunkserver. The command returns when those have registered; the
cluster then rebuilds or rebalances in the background (ashlar cluster tasks).

With --format, a blank device is formatted with XFS, mounted at
/srv/ashlar/disk-N, and added to /etc/fstab. A device that has a signature or
partitions, or that is in use, is never formatted.

With --encrypt, the device is encrypted with LUKS2 first, and the machine opens it
by itself at boot. From then on the cluster encrypts all new devices, unless you
specify --encrypt=false. After the first one, save the recovery key file again.
If an encrypted disk is closed, for example because it was plugged in after the
boot or its key file is lost, add its device again.

A disk from another machine of this cluster is added with its data, and needs no
--format. If the cluster has removed its chunkserver, the data is outdated, and
--erase deletes it. If the command is interrupted, run it again.`
	c.Example = "  ashlar machine disk add /dev/sdb --format\n  ashlar machine disk add /srv/d2 /srv/d3 --pool fast"
	c.Flags().BoolVar(&request.Format, "format", false, "format blank devices with XFS")
	c.Flags().BoolVar(&encrypt, "encrypt", false, encryptUsage)
	c.Flags().BoolVar(&erase, "erase", false, "delete what chunkservers that the cluster has removed left on the disks")
	c.Flags().StringVar(&request.Pool, "pool", "", "add the disks to the pool `NAME` (default: the pool that a disk was in, or \"default\")")
	return c
}

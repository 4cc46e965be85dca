package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// diskAddOut is the result of "disk add" with paths in JSON.
type diskAddOut struct {
	Disks    []localDiskOut `json:"disks"`
	Warnings []string       `json:"warnings"`
}

const eraseUsage = "destroy unknown data on the drives, and the outdated data of disks that the cluster has removed"

const encryptUsage = "encrypt the devices that are formatted, and refuse disks that are not encrypted (default: encrypt if the cluster does)"

// localAddition holds the flags with which devices and directories of this machine are added.
type localAddition struct {
	request disks.Request
	encrypt bool
}

func (a *localAddition) addFlags(c *cobra.Command) {
	c.Flags().BoolVar(&a.request.Format, "format", false, "format blank devices with XFS")
	c.Flags().BoolVar(&a.encrypt, "encrypt", false, encryptUsage)
	c.Flags().BoolVar(&a.request.Erase, "erase", false, eraseUsage)
	c.Flags().StringVar(&a.request.Pool, "pool", "", "add the disks to the pool `NAME` (default: the pool that a disk was in, or \"default\")")
}

func (a *localAddition) run(ctx context.Context, inv *invocation, paths []string) error {
	a.request.Paths = paths
	if inv.command.Flags().Changed("encrypt") {
		a.request.Encrypt = &a.encrypt
	}
	cfg, plan, err := setup.AddDisks(ctx, inv.ownCluster(), a.request, inv.Err.Note)
	if err != nil {
		return err
	}
	o := diskAddOut{Warnings: orEmpty(plan.Warnings)}
	service, _ := machine.Status(cfg) // nil shows as unknown
	for _, d := range plan.Disks {
		o.Disks = append(o.Disks, newLocalDiskOut(cfg, d.Disk, disks.Inspect(d.Dir), service, nil))
	}
	return inv.Print(o, func(w io.Writer) { localDiskTable(w, o.Disks) })
}

package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/setup"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// diskAddOut is the result of "machine disk add" in JSON.
type diskAddOut struct {
	Disks    []localDiskOut `json:"disks"`
	Warnings []string       `json:"warnings"`
}

func machineDiskAdd() *cobra.Command {
	var request setup.DiskRequest
	c := newCommand("add DISK...", "Add disks to this machine", cobra.MinimumNArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		unlock, err := setup.Lock()
		if err != nil {
			return err
		}
		defer unlock()
		request.Paths = args
		a := &diskAddition{invocation: inv}
		if err := a.check(ctx, request); err != nil {
			return err
		}
		if err := a.apply(ctx); err != nil {
			return err
		}
		o := diskAddOut{Warnings: orEmpty(a.plan.Warnings)}
		service, _ := machine.Status(a.cfg) // nil shows as unknown
		for _, d := range a.plan.Disks {
			o.Disks = append(o.Disks, newLocalDiskOut(a.cfg, d.Disk, setup.InspectDisk(d.Dir), service, nil))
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

A disk from another machine of this cluster is added with its data, and needs no
--format. If the command is interrupted, run it again.`
	c.Example = "  ashlar machine disk add /dev/sdb --format\n  ashlar machine disk add /srv/d2 /srv/d3 --pool fast"
	c.Flags().BoolVar(&request.Format, "format", false, "format blank devices with XFS")
	c.Flags().StringVar(&request.Pool, "pool", "", "add the disks to the pool `NAME` (default: the pool that a disk was in, or \"default\")")
	return c
}

// diskAddition is the state of "machine disk add".
type diskAddition struct {
	*invocation
	cfg     *machine.Config
	service *setup.Service
	plan    *setup.DiskPlan
	// cluster is nil if the caller may not ask for it. Adding a disk needs only the machine's own certificate.
	cluster *metav1.ClusterStatusReply
}

// check changes nothing.
func (a *diskAddition) check(ctx context.Context, request setup.DiskRequest) (err error) {
	if a.cfg, err = loadSetUpMachine(); err != nil {
		return err
	}
	if !a.cfg.Has(trust.Chunkserver) {
		return errors.New("this machine lacks the role chunkserver: add the disk to another machine")
	}
	if a.service, err = setup.FindService(ctx); err != nil {
		return err
	}
	switch state, err := machine.Status(a.cfg); {
	case err != nil:
		return err
	case !state.Running:
		return fmt.Errorf("the service is not running: start it first (%s)", a.service.StartCommand())
	case state.Removed:
		return state.Ready()
	}
	if a.cluster, err = a.ownStatus(ctx, a.cfg, min(a.Timeout, callTimeout)); err != nil && !lacksRights(err) {
		return err
	}
	request.Existing = a.cfg.Disks
	request.Systemd = a.service.Systemd
	request.Cluster = ownClusterID(a.cfg)
	if request.Cluster == nil {
		request.Cluster, _ = hex.DecodeString(a.cluster.GetClusterId()) // empty if unknown
	}
	if a.plan, err = setup.CheckDisks(ctx, request); err != nil {
		return err
	}
	next := *a.cfg
	for i := range a.plan.Disks {
		d := &a.plan.Disks[i]
		switch c := findChunkserver(a.cluster, d.Chunkserver); {
		case d.Known || c == nil:
		case !isDown(c) && c.GetDiskError() == "":
			return fmt.Errorf("%s holds the data of chunkserver %d, which is running at %s: stop that one first or, if this disk is a copy, %s",
				d.Path, c.GetId(), c.GetAddress(), d.HowToErase())
		case d.Pool == "" && c.GetPool() != "default":
			d.Pool = c.GetPool()
		}
	}
	next.Disks = a.plan.Config()
	if err := next.Validate(); err != nil {
		return err
	}
	var ports []machine.Port
	for _, d := range next.Disks[len(a.cfg.Disks):] {
		ports = append(ports, diskPorts(&next, d)...)
	}
	return setup.CheckPorts(ctx, ports)
}

// apply prepares the disks, starts their chunkservers, and waits for them.
func (a *diskAddition) apply(ctx context.Context) error {
	for _, warning := range a.plan.Warnings {
		a.Err.Note("Warning: %s", warning)
	}
	for _, d := range a.plan.Disks {
		a.Err.Note("Preparing %s: %s", d.Path, d)
	}
	if err := a.plan.Apply(ctx, a.service.Owner.UID, a.service.Owner.GID); err != nil {
		return err
	}
	for _, d := range a.plan.Disks {
		// Otherwise the cluster would empty the disk that has come back, and remove it.
		if c := findChunkserver(a.cluster, d.Chunkserver); c.GetRemoving() {
			if _, err := a.drainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: c.GetId(), Cancel: true}); err != nil {
				return err
			}
		}
	}
	if err := saveDisks(ctx, a.cfg, a.plan.Config()); err != nil {
		return err
	}
	var failures []error
	for _, d := range a.plan.Disks {
		failures = append(failures, a.await(ctx, d))
	}
	return errors.Join(failures...)
}

// errChunkserverExited ends the wait for a new disk.
var errChunkserverExited = errors.New("the chunkserver has exited")

// await waits until the chunkserver of a disk serves. If a new one exits, it takes the disk off the machine again.
func (a *diskAddition) await(ctx context.Context, d setup.PlannedDisk) error {
	wait, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	reason := "the service has not started it"
	err := pollWithin(wait, func() (bool, error) {
		state, err := machine.Status(a.cfg)
		if err != nil || state.Applied != a.cfg.Version() {
			return false, err
		}
		daemon := state.Daemon(d.Name())
		reason = cmp.Or(daemon.GetError(), "it has not registered with the cluster")
		if daemon.GetState() == machine.Failed && !d.Known { // the failure of a known disk may be from before it was mounted
			return false, errChunkserverExited
		}
		if daemon.GetState() != machine.Running || a.cluster == nil {
			return daemon.GetState() == machine.Running, nil
		}
		r, _ := a.ownStatus(wait, a.cfg, callTimeout) // retried
		c := chunkserverOfDisk(r, a.cfg, d.Disk, uint64(setup.InspectDisk(d.Dir).Owner.ID))
		return c != nil && !isDown(c), nil
	})
	switch {
	case errors.Is(err, errChunkserverExited):
		if err := a.dropDisk(ctx, a.cfg, a.service, d.Disk); err != nil {
			return fmt.Errorf("the chunkserver of %s has failed (%s), and cannot be removed: %w", d.Path, reason, err)
		}
		if d.Chunkserver != 0 && d.Device != "" {
			reason += ". To use the disk as a new one, " + d.HowToErase()
		}
		return fmt.Errorf("%s was not added: %s", d.Path, reason)
	case err != nil && wait.Err() != nil:
		return fmt.Errorf("%s is added, but its chunkserver is not up yet: %s. It keeps trying: see ashlar machine disk list", d.Path, reason)
	}
	return err
}

// without returns the disks other than d.
func without(disks []machine.Disk, d machine.Disk) []machine.Disk {
	return slices.DeleteFunc(slices.Clone(disks), func(o machine.Disk) bool { return o.Dir == d.Dir })
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// diskRemoveOut is the result of "machine disk remove" in JSON.
type diskRemoveOut struct {
	// Removed is the directory.
	Removed string `json:"removed"`
	// Chunkserver is 0 if the cluster has none for the disk. Location is null then.
	Chunkserver uint64       `json:"chunkserver"`
	Location    *locationOut `json:"location"`
	// Copysets is the number of copysets that still need a replica in place of the one on this disk.
	Copysets uint32 `json:"copysets"`
	// Next says what is left to do, or is empty.
	Next string `json:"next"`
}

func machineDiskRemove() *cobra.Command {
	var force bool
	c := newCommand("remove DISK", "Move the data off a disk of this machine, and remove the disk", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			o, err := inv.removeDisk(ctx, args[0], force)
			if err != nil {
				return err
			}
			return inv.Print(o, func(w io.Writer) {
				name := o.Removed
				if o.Location != nil {
					name = o.Location.Summary
				}
				writeRow(w, "The disk "+name+" is removed. It was not erased.")
				if o.Next != "" {
					writeRow(w, o.Next)
				}
			})
		})
	c.Long = c.Short + `.

DISK is the directory or the device. The command drains the chunkserver, stops
it, and removes it from the cluster. If ashlar has mounted the disk, it also
unmounts it and removes its line from /etc/fstab. It never erases data. It
refuses to start if the other disks cannot take the data. If it is interrupted,
the drain continues; run the command again to finish.

A failed or missing disk is removed immediately, provided that its copysets have
a quorum without it. Its replicas are rebuilt as soon as there is a disk for
them, so you can add the replacement before or after.

On a machine without a metaserver, the command needs an administrator's token:
see "ashlar context add".

--force only stops the chunkserver and unmounts the disk. The cluster then has
fewer replicas, and some volumes may stop. Use it to move a disk with its data
to another machine, or before a salvage.`
	c.Example = "  ashlar machine disk remove /srv/ashlar/disk-1\n  ashlar machine disk remove /dev/sdb --force"
	c.Flags().BoolVar(&force, "force", false, "do not drain the disk, and do not ask the cluster whether its data is needed")
	return c
}

func (inv *invocation) removeDisk(ctx context.Context, path string, force bool) (diskRemoveOut, error) {
	r, err := setup.BeginDiskRemoval(ctx, inv.ownCluster(), path, force)
	if err != nil {
		return diskRemoveOut{}, err
	}
	if r.Draining() {
		if err := inv.followDiskDrain(ctx, r); err != nil {
			return diskRemoveOut{}, err
		}
	}
	next, err := r.Finish(ctx)
	if err != nil {
		return diskRemoveOut{}, err
	}
	c := r.Chunkserver
	return diskRemoveOut{Removed: r.Disk.Dir, Chunkserver: c.GetId(), Location: newLocationOut(c.GetLocation()), Copysets: c.GetCopysets(), Next: next}, nil
}

// followDiskDrain waits until the chunkserver of a disk may be stopped for good.
func (inv *invocation) followDiskDrain(ctx context.Context, r *setup.DiskRemoval) error {
	w := work{
		Name:   fmt.Sprintf("the drain of chunkserver %d", r.Chunkserver.GetId()),
		Resume: "ashlar machine disk remove " + action.QuoteUnless(r.Disk.Dir, "/._-"),
		Cancel: fmt.Sprintf("ashlar chunkserver drain %d --cancel", r.Chunkserver.GetId()),
	}
	return inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		drain, err := r.Advance(ctx)
		if err != nil && !isOutage(err) && !errors.Is(err, setup.ErrDrainCanceled) {
			err = &callError{fmt.Sprintf("%s\nThe drain continues: run the command again to finish, or keep the disk with %s",
				status.Convert(err).Message(), inv.commandLine(w.Cancel)), err}
		}
		return progress{Stage: "drain", Text: diskDrainText(drain), Done: !r.Draining()}, err
	})
}

// diskDrainText describes a drain with the numbers of its task.
func diskDrainText(d setup.Drain) string {
	switch {
	case d.Chunkserver == nil:
		return ""
	case d.Stuck != nil:
		return d.Stuck.GetText() + " " + d.Stuck.GetRemedy()
	}
	return drainProgress(d.Chunkserver, d.Tasks).Text
}

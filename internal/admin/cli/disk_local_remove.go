package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
)

// diskRemoveOut is the result of "disk remove" with a path in JSON.
type diskRemoveOut struct {
	// Removed is the directory.
	Removed string `json:"removed"`
	// Chunkserver is 0 if the cluster has none for the disk. Location is null then.
	Chunkserver uint64       `json:"chunkserver"`
	Location    *locationOut `json:"location"`
	// Copysets is the number of copysets that still need a replica in place of the one on this disk.
	Copysets uint32 `json:"copysets"`
	// Erased means that the whole drive reads as zeros.
	Erased bool `json:"erased"`
	// Next says what is left to do, or is empty.
	Next string `json:"next"`
}

// removeLocalDisk removes the disk of this machine that has a device or directory, and prints the result.
func (inv *invocation) removeLocalDisk(ctx context.Context, path string, force, keepData bool) error {
	e := &erasure{keepData: keepData}
	o, err := inv.removeDisk(ctx, path, force, e)
	if err != nil {
		return err
	}
	return inv.Print(o, func(w io.Writer) {
		name := o.Removed
		if o.Location != nil {
			name = o.Location.Summary
		}
		writeRow(w, "The disk "+name+" is removed. "+e.text())
		if o.Next != "" {
			writeRow(w, o.Next)
		}
	})
}

func (inv *invocation) removeDisk(ctx context.Context, path string, force bool, e *erasure) (diskRemoveOut, error) {
	r, err := setup.BeginDiskRemoval(ctx, inv.ownCluster(), path, force, e.keepData)
	if err != nil {
		return diskRemoveOut{}, err
	}
	if r.Draining() {
		if err := inv.followDiskDrain(ctx, r, e.keepData); err != nil {
			return diskRemoveOut{}, err
		}
	}
	next, err := r.Finish(ctx)
	if err != nil {
		return diskRemoveOut{}, err
	}
	e.disk = r.Listed.GetId()
	e.planned = r.Listed.GetErase()
	if err := e.follow(ctx, inv); err != nil {
		return diskRemoveOut{}, err
	}
	c := r.Chunkserver
	return diskRemoveOut{
		Removed: r.Disk.Dir, Chunkserver: c.GetId(), Location: newLocationOut(c.GetLocation()), Copysets: c.GetCopysets(), Erased: e.done(), Next: next,
	}, nil
}

// followDiskDrain waits until the chunkserver of a disk may be stopped for good.
func (inv *invocation) followDiskDrain(ctx context.Context, r *setup.DiskRemoval, keepData bool) error {
	w := work{
		Name:   fmt.Sprintf("the drain of chunkserver %d", r.Chunkserver.GetId()),
		Resume: withKeepData("ashlar disk remove "+action.QuoteUnless(r.Disk.Dir, "/._-"), keepData),
		Cancel: fmt.Sprintf("ashlar disk remove %d --cancel", r.Chunkserver.GetId()),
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
	c := d.Chunkserver
	text := fmt.Sprintf("chunkserver %d is being drained, %d copysets remain", c.GetId(), c.GetCopysets())
	if c.GetCopysets() == 0 {
		text = storingChange
	}
	return withDrainTask(progress{Text: text}, c.GetId(), d.Tasks).Text
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/setup"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/systemd"
	"github.com/ashlar-storage/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// A disk is removed in these steps. Each is durable, and is skipped or harmless when the command runs again:
//
//  1. A chunkserver that works is drained.
//  2. The metaserver confirms that it may stop, and from then on removes it by itself.
//  3. The disk leaves machine.yaml, and the service stops the chunkserver.
//  4. The disk is unmounted, and leaves fstab. Until then, its line shows that the removal is not finished.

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

// removeDisk holds the machine's lock only while it changes the machine, so that a disk can be added during the drain.
func (inv *invocation) removeDisk(ctx context.Context, path string, force bool) (o diskRemoveOut, err error) {
	unlock, err := setup.Lock()
	if err != nil {
		return o, err
	}
	cfg, err := loadSetUpMachine()
	unlock()
	if err != nil {
		return o, err
	}
	d, err := setup.FindDisk(cfg.Disks, path)
	if err != nil {
		return o, err
	}
	service, err := setup.FindService(ctx)
	if err != nil {
		return o, err
	}
	var c *metav1.Chunkserver
	if d.Number != 0 && !force {
		if c, err = inv.retireDisk(ctx, cfg, d); err != nil {
			return o, explainRetirement(ctx, err, c)
		}
	}
	if unlock, err = setup.Lock(); err != nil {
		return o, err
	}
	defer unlock()
	if cfg, err = loadSetUpMachine(); err != nil {
		return o, err
	}
	if err := inv.dropDisk(ctx, cfg, service, d); err != nil {
		return o, err
	}
	o = diskRemoveOut{Removed: d.Dir, Chunkserver: c.GetId(), Location: newLocationOut(c.GetLocation()), Copysets: c.GetCopysets()}
	switch {
	case force:
		o.Next = "Its chunkserver stays in the cluster, and is down until the disk is added to a machine (ashlar machine disk add)."
	case c != nil:
		o.Next = inv.afterRemoval(ctx, c)
	}
	return o, nil
}

// explainRetirement adds to an error of retireDisk that the drain of c, if it has begun, does not end with the command.
func explainRetirement(ctx context.Context, err error, c *metav1.Chunkserver) error {
	if c == nil || errors.Is(err, errDrainCanceled) {
		return err
	}
	cause := status.Convert(err).Message()
	if ctx.Err() != nil {
		cause = "interrupted"
	}
	return &callError{fmt.Sprintf("%s\nThe drain continues: run the command again to finish, or keep the disk with ashlar chunkserver drain %d --cancel",
		cause, c.GetId()), err}
}

var errDrainCanceled = errors.New("the drain was canceled, so the disk stays")

// retireDisk returns once the chunkserver of a disk may be stopped for good. It returns nil if the disk has none. With
// an error, it returns the chunkserver if its drain has begun.
func (inv *invocation) retireDisk(ctx context.Context, cfg *machine.Config, d machine.Disk) (*metav1.Chunkserver, error) {
	var c *metav1.Chunkserver
	progress := &progressNote{out: inv.Err}
	err := pollWithin(ctx, func() (bool, error) {
		disk := setup.InspectDisk(d.Dir)
		r, err := inv.ownStatus(ctx, cfg, inv.Timeout)
		if err != nil || alarmOf(r, alarm.Young, 0) != nil { // it cannot tell yet which chunkservers are down
			return false, err
		}
		now := chunkserverOfDisk(r, cfg, d, uint64(disk.Owner.ID))
		if now == nil {
			c = nil
			if daemonState(cfg, d) == machine.Running {
				return false, fmt.Errorf("a chunkserver is running in %s, but the cluster does not list it there: see ashlar cluster status, and retry", d.Dir)
			}
			return true, nil
		}
		dead := diskIsDead(cfg, d, disk, now)
		if !dead && (c == nil || isDown(now)) {
			if now, err = inv.drainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: now.GetId(), IfPossible: true}); err != nil {
				return false, err
			}
			c = now
		}
		if dead || now.GetCopysets() == 0 {
			done, err := inv.drainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: now.GetId(), Remove: true})
			if status.Code(err) == codes.FailedPrecondition && !dead {
				progress.show(storingChange)
				return false, nil
			}
			if err == nil {
				c = done
			}
			return true, err
		}
		if stuck := alarmOf(r, alarm.DrainStuck, now.GetId()); stuck != nil {
			progress.show(stuck.GetText() + " " + stuck.GetRemedy())
			return false, nil
		}
		if !isDown(now) && now.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING {
			return false, errDrainCanceled
		}
		progress.show(drainProgress(r, now))
		return false, nil
	})
	return c, err
}

// diskIsDead reports whether a disk cannot serve its data. A chunkserver that is merely stopped or restarting can.
func diskIsDead(cfg *machine.Config, d machine.Disk, disk setup.DiskState, c *metav1.Chunkserver) bool {
	if !isDown(c) {
		return c.GetDiskError() != ""
	}
	return disk.Owner.ID == 0 || c.GetRemoving() || daemonState(cfg, d) == machine.Failed
}

// daemonState returns the state of a disk's process, or "" if the service does not run it.
func daemonState(cfg *machine.Config, d machine.Disk) string {
	state, err := machine.Status(cfg)
	if err != nil {
		return ""
	}
	return state.Daemon(d.Name()).GetState()
}

// alarmOf returns an alarm about a chunkserver, or nil.
func alarmOf(r *metav1.ClusterStatusReply, k *alarm.Kind, chunkserver uint64) *metav1.Alarm {
	for _, a := range r.GetAlarms() {
		if a.GetId() == k.ID && a.GetChunkserver() == chunkserver {
			return a
		}
	}
	return nil
}

// drainProgress describes a drain with the numbers of its task.
func drainProgress(r *metav1.ClusterStatusReply, c *metav1.Chunkserver) string {
	text := drainText(c)
	for _, t := range r.GetTasks() {
		if x := t.GetTransfer(); t.GetSubject() == fmt.Sprintf("chunkserver %d", c.GetId()) && x.GetTotalBytes() > 0 {
			text += fmt.Sprintf(", %s of %s copied", format.Size(x.GetDoneBytes()), format.Size(x.GetTotalBytes()))
			if x.GetSecondsLeft() > 0 {
				text += fmt.Sprintf(", about %v left", time.Duration(min(x.GetSecondsLeft(), 1<<30))*time.Second)
			}
		}
	}
	return text
}

// progressNote prints a text when it changes, at most every progressEvery.
type progressNote struct {
	out  *statusWriter
	last string
	at   time.Time
}

func (p *progressNote) show(text string) {
	if text != p.last && time.Since(p.at) >= progressEvery {
		p.last = text
		p.at = time.Now()
		p.out.Note("%s", text)
	}
}

func (inv *invocation) drainChunkserver(ctx context.Context, q *metav1.DrainChunkserverRequest) (*metav1.Chunkserver, error) {
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	return inv.Admin.DrainChunkserver(ctx, q)
}

// dropDisk takes a disk off the machine: it stops the chunkserver, and undoes the mount. The caller holds the lock.
func (inv *invocation) dropDisk(ctx context.Context, cfg *machine.Config, service *setup.Service, d machine.Disk) error {
	if err := saveDisks(ctx, cfg, without(cfg.Disks, d)); err != nil {
		return err
	}
	wait, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	err := pollWithin(wait, func() (bool, error) {
		state, err := machine.Status(cfg)
		return err == nil && (!state.Running || state.Applied == cfg.Version()), err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the chunkserver of %s has not stopped yet (see %s): if the disk hangs, pull it or reboot, and run the command again", d.Dir, service.Log())
	}
	if err != nil {
		return err
	}
	if err := setup.ReleaseDisk(d.Dir); err != nil {
		return err
	}
	return systemd.SetDisks(ctx, diskDirs(cfg))
}

// removalWait limits the wait for the metaserver to remove a drained chunkserver, which it also does later.
const removalWait = 10 * time.Second

// afterRemoval returns what remains to be done for a chunkserver that has stopped, or "".
func (inv *invocation) afterRemoval(ctx context.Context, c *metav1.Chunkserver) string {
	ctx, cancel := context.WithTimeout(ctx, removalWait)
	defer cancel()
	if c.GetCopysets() == 0 {
		err := pollWithin(ctx, func() (bool, error) {
			_, err := inv.Admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: c.GetId()})
			return false, err
		})
		if status.Code(err) == codes.NotFound {
			return ""
		}
		return fmt.Sprintf("Chunkserver %d leaves the cluster once all replicas of its former copysets are up.", c.GetId())
	}
	// The chunkserver is being drained already, so this only asks whether that can succeed.
	if _, err := inv.drainChunkserver(ctx, &metav1.DrainChunkserverRequest{Id: c.GetId(), IfPossible: true}); status.Code(err) == codes.FailedPrecondition {
		add := "ashlar machine disk add DEVICE --format"
		if c.GetPool() != "default" {
			add += " --pool " + c.GetPool()
		}
		return fmt.Sprintf("%d copysets lack a replica until you add a new disk: %s", c.GetCopysets(), add)
	}
	return fmt.Sprintf("The replicas of chunkserver %d are being rebuilt on other disks: see ashlar cluster tasks.", c.GetId())
}

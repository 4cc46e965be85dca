package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// releaseWait limits the wait for the deletion of a disk that is not needed any more. The cluster also does that later.
const releaseWait = 30 * time.Second

// removalOut is the result of "disk remove" with an ID in JSON.
type removalOut struct {
	ID uint64 `json:"id"`
	// State is removed, or as in "disk list".
	State    string       `json:"state"`
	Location *locationOut `json:"location"`
	// Erased means that the whole drive reads as zeros.
	Erased bool `json:"erased"`
	// Text says what has happened, and what is left to do.
	Text string `json:"text"`
}

func diskRemove() *cobra.Command {
	q := &metav1.RemoveDiskRequest{}
	var force, noWait bool
	c := newCommand("remove ID|SERIAL|PATH", "Move the data off a disk, and remove the disk", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if isPath(args[0]) {
				if err := inv.refuseFlags("needs the disk's ID: see ashlar disk list", "cancel", "anyway", "no-wait"); err != nil {
					return err
				}
				return inv.removeLocalDisk(ctx, args[0], force, q.GetKeepData())
			}
			if err := inv.refuseAfar("force"); err != nil {
				return err
			}
			if q.GetCancel() && q.GetAnyway() {
				return errors.New("--cancel keeps the disk, and cannot be combined with --anyway")
			}
			return inv.removeClusterDisk(ctx, args[0], q, !noWait && !q.GetCancel() && !q.GetAnyway())
		})
	c.Long = c.Short + `.

The cluster moves the data to other disks while I/O continues. The disk's
machine then stops using it. The command shows the progress; if it is
interrupted, the cluster continues. It refuses to start if the other disks
cannot take the data. This needs the role admin.

At the end, the machine overwrites the drive with zeros, unless you specify
--keep-data. That applies to a drive that ashlar has formatted, and that works
until all its data is confirmed elsewhere. The command says whether it was erased.

A disk that has failed, is missing, or whose machine is down is given up
immediately, provided that its data has enough other replicas. They are rebuilt
as soon as there is a disk for them. On a terminal, the command asks first.

--anyway starts a removal that would be refused, and does not wait. The disk
stays in the cluster until none of its data depends on it.

PATH is the disk's device or directory, for root on its machine. It also works
without the disk agent. With --force, the machine stops using the disk without
moving its data. The cluster then has fewer replicas, and some volumes may stop.`
	c.Example = "  ashlar disk remove 3\n  ashlar disk remove 3 --cancel\n  ashlar disk remove /dev/sdb --force"
	c.Flags().BoolVar(&q.Cancel, "cancel", false, "keep a disk that is being removed")
	c.Flags().BoolVar(&q.Anyway, "anyway", false, "start the removal even if it cannot finish yet")
	c.Flags().BoolVar(&q.KeepData, "keep-data", false, keepDataUsage)
	c.Flags().BoolVar(&noWait, "no-wait", false, "return immediately, while the data moves in the background")
	c.Flags().BoolVar(&force, "force", false, "with PATH: do not move the data, and do not ask the cluster whether it is needed")
	addYesFlag(c)
	return c
}

// diskText describes a disk as "disk 3 (m2:/srv/d1, /dev/sdb, serial S3Z9NB0K)".
func diskText(d *metav1.Disk) string {
	if d.GetLocation() == nil {
		return fmt.Sprint("disk ", d.GetId())
	}
	return fmt.Sprintf("disk %d (%s)", d.GetId(), d.GetLocation().GetSummary())
}

func (inv *invocation) removeClusterDisk(ctx context.Context, arg string, q *metav1.RemoveDiskRequest, wait bool) error {
	list, err := inv.listDisks(ctx)
	if err != nil {
		return err
	}
	disk, err := findDisk(list, arg)
	if id, _ := strconv.ParseUint(arg, 10, 64); err != nil && apistate.ErasureOf(list, id) != nil {
		return inv.resumeErasure(ctx, id, q, wait)
	}
	if err != nil {
		return err
	}
	q.Id = disk.GetId()
	h := harm{Answer: "yes"}
	switch state := disk.GetState(); {
	case q.GetCancel() || disk.GetCopysets() == 0:
	case state == apistate.DiskMissing || state == apistate.DiskDown || state == apistate.DiskFailed:
		h.Effects = []string{fmt.Sprintf("the state of %s is %s, so this gives up its replicas without copying them.", diskText(disk), state)}
	}
	r := &removal{inv: inv, first: disk, erasure: erasure{disk: disk.GetId(), keepData: q.GetKeepData()}}
	if err := inv.afterConsent(ctx, h, func(context.Context) error { return r.request(ctx, q) }); err != nil {
		return err
	}
	if wait {
		if err := r.follow(ctx); err != nil {
			return err
		}
	}
	o := r.result()
	if q.GetCancel() {
		o.Text = "The cluster keeps " + diskText(disk) + "."
	}
	return inv.Print(o, func(w io.Writer) { writeRow(w, o.Text) })
}

// resumeErasure is "disk remove" for a disk that has left the cluster, and of which only the erasure is left.
func (inv *invocation) resumeErasure(ctx context.Context, id uint64, q *metav1.RemoveDiskRequest, wait bool) error {
	if q.GetCancel() || q.GetKeepData() || !wait {
		return fmt.Errorf("disk %d has left the cluster, and its erasure can only be followed: ashlar disk remove %[1]d", id)
	}
	r := &removal{inv: inv, first: &metav1.Disk{Id: id}, erasure: erasure{disk: id, planned: true}}
	if err := r.erasure.follow(ctx, inv); err != nil {
		return err
	}
	o := r.result()
	return inv.Print(o, func(w io.Writer) { writeRow(w, o.Text) })
}

// removal is the removal of a disk, which the cluster carries out.
type removal struct {
	inv *invocation
	// first is the disk before the removal, and disk its latest state. That is nil once it is gone.
	first, disk *metav1.Disk
	// rebuild makes follow wait for the replicas of a dead disk to be rebuilt.
	rebuild bool
	// unneeded is since when the disk has been releasable and empty, or zero.
	unneeded time.Time
	// running means that its chunkserver then still runs, and no disk agent will stop it.
	running bool
	erasure erasure
}

func (r *removal) request(ctx context.Context, q *metav1.RemoveDiskRequest) error {
	disk, err := callWithTimeout(ctx, r.inv, r.inv.Admin.RemoveDisk, q)
	if err == nil {
		r.disk = disk
		r.erasure.planned = disk.GetErase()
	}
	return err
}

// follow waits until the disk is gone and its drive erased, or the rest needs an administrator. It prints the progress on stderr.
func (r *removal) follow(ctx context.Context) error {
	resume := fmt.Sprint("ashlar disk remove ", r.first.GetId())
	w := work{Name: fmt.Sprint("the removal of disk ", r.first.GetId()), Resume: withKeepData(resume, r.erasure.keepData), Cancel: resume + " --cancel"}
	if err := r.inv.follow(ctx, w, r.step); err != nil || r.disk != nil {
		return err
	}
	return r.erasure.follow(ctx, r.inv)
}

func (r *removal) step(ctx context.Context) (progress, error) {
	list, err := r.inv.Admin.ListDisks(ctx, &metav1.ListDisksRequest{})
	if err != nil {
		return progress{}, err
	}
	id := r.first.GetId()
	before := r.disk.GetState()
	r.disk = diskWithID(list, id)
	if r.disk != nil {
		r.erasure.planned = r.disk.GetErase()
	}
	switch state := r.disk.GetState(); {
	case r.disk == nil, r.disk.GetReleasable() && r.disk.GetCopysets() > 0 && !r.rebuild:
		return progress{Done: true}, nil
	case state == apistate.DiskOK, state == apistate.DiskSlow, before == apistate.DiskRemoving && state != before:
		return progress{}, fmt.Errorf("the removal of disk %d was canceled, so the disk stays: see ashlar cluster audit", id)
	case r.disk.GetCopysets() > 0:
		tasks, err := r.inv.Admin.ListTasks(ctx, &metav1.ListTasksRequest{})
		return r.moveProgress(tasks.GetTasks()), err
	case r.disk.GetReleasable():
		return r.awaitRelease(ctx)
	case state != apistate.DiskRemoving: // the disk was only drained, as through the API
		err = r.request(ctx, &metav1.RemoveDiskRequest{Id: id, KeepData: r.erasure.keepData})
	}
	return progress{Text: storingChange, Stage: "storing"}, err
}

// moveProgress describes the task that takes the replicas off the disk.
func (r *removal) moveProgress(tasks []*metav1.Task) progress {
	p := progress{Stage: "moving", Text: fmt.Sprint("moving the data off disk ", r.disk.GetId())}
	if r.disk.GetReleasable() {
		p.Text = fmt.Sprint("rebuilding the data of disk ", r.disk.GetId())
	}
	return withDrainTask(p, r.disk.GetId(), tasks)
}

// withDrainTask adds the numbers and the error of the task that drains a chunkserver, if there is one, to a progress.
func withDrainTask(p progress, chunkserver uint64, tasks []*metav1.Task) progress {
	at := slices.IndexFunc(tasks, func(t *metav1.Task) bool { return t.GetKind() == "drain" && t.GetChunkserver() == chunkserver })
	if at < 0 {
		return p
	}
	task := tasks[at]
	x := task.GetTransfer()
	if x.GetTotalBytes() > 0 {
		p.Text += fmt.Sprintf(", %s of %s copied", format.Size(x.GetDoneBytes()), format.Size(x.GetTotalBytes()))
	}
	if x.GetSecondsLeft() > 0 {
		p.Text += ", about " + format.TimeLeft(x.GetSecondsLeft()) + " left"
	}
	if task.GetError() != "" {
		p.Text += "; " + task.GetError() + ": see ashlar cluster status"
		p.Stage = "stalled"
	}
	return p
}

// awaitRelease is the step for a disk that may stop.
func (r *removal) awaitRelease(ctx context.Context) (progress, error) {
	r.unneeded = cmp.Or(r.unneeded, time.Now())
	if !r.first.GetManaged() && !r.disk.GetManaged() {
		list, err := r.inv.Admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
		if err != nil {
			return progress{}, err
		}
		for _, c := range list.GetChunkservers() {
			r.running = r.running || c.GetId() == r.disk.GetId() && c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN
		}
	}
	return progress{Stage: "releasing", Done: r.running || time.Since(r.unneeded) > releaseWait}, nil
}

func (r *removal) result() removalOut {
	o := removalOut{ID: r.first.GetId(), State: cmp.Or(r.disk.GetState(), "removed"), Location: newLocationOut(r.first.GetLocation())}
	name := diskText(r.first)
	switch {
	case r.disk == nil:
		o.Text = "The cluster has removed " + name + ". " + r.erasure.text()
		o.Erased = r.erasure.done()
	case r.running:
		o.Text = "The data has left " + name + ". No disk agent manages it, so stop its chunkserver, and it leaves the cluster. " +
			"On a machine with ashlar setup, start the agent instead (systemctl start ashlar-disks)."
	case r.disk.GetState() != apistate.DiskRemoving:
		o.Text = fmt.Sprintf("The data is moving off %s. The cluster's upgrade is not finished, so run ashlar disk remove %d again to complete the removal.",
			name, o.ID)
	case !r.disk.GetReleasable():
		o.Text = "The cluster removes " + name + " once its data has moved: see ashlar status."
	case r.disk.GetIrreplaceable():
		o.Text = "The cluster has given up " + name + ", but cannot rebuild all of its data from other disks: see ashlar status."
	case r.disk.GetCopysets() > 0:
		o.Text = "The cluster has given up " + name + ". Its replicas are rebuilt as soon as there is a disk for them: see ashlar status."
	default:
		o.Text = "The data has left " + name + ". It leaves the cluster once its machine has released it, and the other disks have stored the change."
	}
	if r.disk.GetErase() {
		o.Text += " Its drive is erased at the end."
	} else if r.disk != nil {
		o.Text += " Its drive is not erased."
	}
	return o
}

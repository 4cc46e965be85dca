package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// replacementOut is the result of "disk replace" in JSON.
type replacementOut struct {
	Added    clusterDiskOut `json:"added"`
	Replaced removalOut     `json:"replaced"`
	Warnings []string       `json:"warnings"`
}

func diskReplace() *cobra.Command {
	var noWait, erase, keepData bool
	c := newCommand("replace ID [SERIAL]", "Replace a disk with a blank drive", cobra.RangeArgs(1, 2),
		func(ctx context.Context, inv *invocation, args []string) error {
			list, err := inv.listDisks(ctx)
			if err != nil {
				return err
			}
			old, err := findDisk(list, args[0])
			if err != nil {
				return err
			}
			q := &metav1.AddDiskRequest{Serial: firstArg(args[1:]), Replaces: old.GetId(), Erase: erase, KeepData: keepData}
			if q.GetSerial() == "" && erase {
				return errors.New("--erase is for a new drive with unknown data: add its serial number from ashlar disk list")
			}
			if q.GetSerial() == "" {
				if q.Serial, err = chooseReplacement(list, old); err != nil {
					return err
				}
			}
			drive := freeDrive(list, old.GetMachine(), q.GetSerial(), erase)
			q.Machine = drive.GetMachine()
			return inv.afterConsent(ctx, replacementHarm(old, drive), func(context.Context) error { return inv.replaceDisk(ctx, q, old, !noWait) })
		})
	c.Long = c.Short + `.

Plug a blank drive into the disk's machine first. SERIAL is its serial number in
"ashlar disk list". You can leave it out if the machine has only one free drive
that is healthy and can hold the data.

The command formats the drive and adds it to the disk's pool. It then removes
the old disk as "ashlar disk remove" does, and shows the progress until the data
has moved or is rebuilt. A disk that still works serves until then, so the data
keeps all its replicas. Its drive is then erased, unless you specify --keep-data.
If the command is interrupted, the cluster continues.

This needs the role admin, and asks first on a terminal.`
	c.Example = "  ashlar disk replace 3\n  ashlar disk replace 3 S3Z9NB0K123456"
	c.Flags().BoolVar(&erase, "erase", false, "destroy unknown data on the new drive")
	c.Flags().BoolVar(&keepData, "keep-data", false, "do not erase the old drive after its data has moved")
	c.Flags().BoolVar(&noWait, "no-wait", false, "return once the new disk serves, while the data moves in the background")
	addYesFlag(c)
	return c
}

func replaceCommand(id uint64, serial string) string {
	return action.DiskReplaceWith.With(id, serial).Plain()
}

// chooseReplacement returns the serial number of the only drive that suits a disk. Its error says what to do otherwise.
func chooseReplacement(list *metav1.ListDisksReply, old *metav1.Disk) (string, error) {
	suitable := apistate.Replacements(old, list.GetDevices())
	machine := cmp.Or(old.GetMachine(), "its machine")
	byPath := fmt.Sprintf("add it on %s (ashlar disk add DEVICE --format), and then run ashlar disk remove %d", machine, old.GetId())
	switch {
	case len(suitable) == 1:
		return suitable[0].GetSerial(), nil
	case len(suitable) > 1:
		choices := collect(suitable, func(d *metav1.OtherDevice) string {
			return fmt.Sprintf("  %s   # %s", replaceCommand(old.GetId(), d.GetSerial()), driveText(d))
		})
		return "", fmt.Errorf("%s has %d free drives: choose one\n%s", machine, len(suitable), strings.Join(choices, "\n"))
	case slices.Contains(list.GetSilentMachines(), old.GetMachine()):
		return "", fmt.Errorf("the free drives of %s are unknown, because its disk agent does not report (systemctl status ashlar-disks).\n"+
			"To use a drive without the agent, %s", machine, byPath)
	}
	return "", fmt.Errorf("%s has no free drive that is healthy and can hold the data of disk %d: plug in a blank one, and run the command again.\n"+
		"ashlar disk list --all says why a device is not free. If the new drive has no serial number, %s", machine, old.GetId(), byPath)
}

// replacementHarm says what replacing a disk with a drive does. drive is nil if it is not free.
func replacementHarm(old *metav1.Disk, drive *metav1.OtherDevice) harm {
	h := harm{Effects: formatEffects(drive), Answer: "yes"}
	if drive != nil && drive.GetSize() < old.GetCapacity() {
		h.Effects = append(h.Effects, fmt.Sprintf("that drive is smaller than disk %d, which holds up to %s.", old.GetId(), format.Size(old.GetCapacity())))
	}
	if drive != nil && drive.GetMachine() != old.GetMachine() {
		h.Effects = append(h.Effects, "that drive is in another machine, so it may not be able to take the data.")
	}
	if old.GetState() == apistate.DiskDown {
		h.Effects = append(h.Effects, fmt.Sprintf("disk %d is down, but may be intact. Its data is rebuilt from the other replicas.", old.GetId()))
	}
	if old.GetState() != apistate.DiskRemoving {
		h.Effects = append(h.Effects, fmt.Sprintf("%s then leaves the cluster for good.", diskText(old)))
	}
	return h
}

// replaceDisk adds the drive of a request. With wait, it then follows the removal of the old disk.
func (inv *invocation) replaceDisk(ctx context.Context, q *metav1.AddDiskRequest, old *metav1.Disk, wait bool) error {
	added, err := inv.addDrive(ctx, q)
	if err != nil {
		return err
	}
	inv.Err.Note("Added %s.", diskText(added.GetDisk()))
	list, err := inv.listDisks(ctx)
	if err != nil {
		return err
	}
	r := &removal{inv: inv, first: old, disk: diskWithID(list, old.GetId()), rebuild: true, erasure: erasure{disk: old.GetId(), keepData: q.GetKeepData()}}
	r.erasure.planned = r.disk.GetErase() || apistate.ErasureOf(list, old.GetId()) != nil
	if r.disk != nil && r.disk.GetState() != apistate.DiskRemoving { // it was refused
		if err := r.request(ctx, &metav1.RemoveDiskRequest{Id: old.GetId(), KeepData: q.GetKeepData()}); err != nil {
			return err
		}
	}
	if wait {
		if err := r.follow(ctx); err != nil {
			return err
		}
	}
	o := replacementOut{Added: newClusterDiskOut(added.GetDisk()), Replaced: r.result(), Warnings: orEmpty(added.GetWarnings())}
	return inv.Print(o, func(w io.Writer) { writeRow(w, o.Replaced.Text) })
}

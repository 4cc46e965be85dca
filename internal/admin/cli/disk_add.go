package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// addedDrivesOut is the result of "disk add" with serial numbers in JSON.
type addedDrivesOut struct {
	Disks    []clusterDiskOut `json:"disks"`
	Warnings []string         `json:"warnings"`
}

func diskAdd() *cobra.Command {
	var local localAddition
	var machine string
	c := newCommand("add SERIAL|PATH...", "Add a blank drive of any machine, or a device or directory of this one", cobra.MinimumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if !slices.ContainsFunc(args, isPath) {
				if err := inv.refuseAfar("encrypt"); err != nil {
					return err
				}
				return inv.addDrives(ctx, args, machine, local.request)
			}
			if slices.ContainsFunc(args, func(arg string) bool { return !isPath(arg) }) {
				return errors.New("specify either serial numbers or paths: a relative path begins with \"./\"")
			}
			if err := inv.refuseFlags("needs a serial number: a path always belongs to this machine", "machine"); err != nil {
				return err
			}
			return local.run(ctx, inv, args)
		})
	c.Long = c.Short + `.

The command returns when the disks serve. The cluster then rebuilds or
rebalances in the background (ashlar cluster tasks). If it is interrupted, run
it again.

SERIAL is the serial number of a free drive in "ashlar disk list". Its machine
checks that the drive is blank and unused, formats it with XFS, and encrypts it
if the cluster does. This needs the role admin. The command asks for
confirmation if the drive has unknown data, or is failing or worn.

PATH is a block device, or an empty directory on a mounted file system. Run the
command as root on its machine. --format formats a blank device. A device that
has a signature or partitions, or that is in use, is never formatted.

A drive that has no signature but is not blank is refused, unless --erase allows
destroying its unknown data.

With --encrypt, the device is encrypted with LUKS2 first. From then on the
cluster encrypts all new devices, unless you specify --encrypt=false. After the
first one, save the recovery key file again.

A disk of this cluster needs no command: the machine that it is plugged into
adds it with its data. If that machine holds back, "ashlar status" says why, and
you can add the disk by its PATH. If the cluster has removed the disk, its data
is outdated, and --erase deletes it.`
	c.Example = "  ashlar disk add S3Z9NB0K123456\n  ashlar disk add /dev/sdb --format\n  ashlar disk add /srv/d2 /srv/d3 --pool fast"
	local.addFlags(c)
	c.Flags().StringVar(&machine, "machine", "", "look for the serial numbers only on `MACHINE`")
	addYesFlag(c)
	return c
}

// addDrives formats blank drives and adds them, one after the other.
func (inv *invocation) addDrives(ctx context.Context, serials []string, machine string, flags disks.Request) error {
	list, err := inv.listDisks(ctx)
	if err != nil {
		return err
	}
	h := harm{Answer: "yes"}
	for _, serial := range serials {
		if d := freeDrive(list, machine, serial, flags.Erase); d.GetUnknownData() || apistate.NeedsReplacement(d.GetHealth()) {
			h.Effects = append(h.Effects, formatEffects(d)...)
		}
	}
	o := addedDrivesOut{Disks: []clusterDiskOut{}, Warnings: []string{}}
	err = inv.afterConsent(ctx, h, func(context.Context) error {
		for _, serial := range serials {
			r, err := inv.addDrive(ctx, &metav1.AddDiskRequest{Machine: machine, Serial: serial, Pool: flags.Pool, Erase: flags.Erase})
			if err != nil {
				return err
			}
			o.Disks = append(o.Disks, newClusterDiskOut(r.GetDisk()))
			o.Warnings = append(o.Warnings, r.GetWarnings()...)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return inv.Print(o, func(w io.Writer) { clusterDiskTable(w, o.Disks) })
}

// freeDrive returns the only device with a serial number, if it is free or erase allows its unknown data. Otherwise it returns nil,
// and AddDisk has the reason. machine may be empty, or an id.
func freeDrive(list *metav1.ListDisksReply, machine, serial string, erase bool) *metav1.OtherDevice {
	found := slices.DeleteFunc(slices.Clone(list.GetDevices()), func(d *metav1.OtherDevice) bool { return d.GetSerial() != serial })
	if len(found) > 1 {
		found = slices.DeleteFunc(found, func(d *metav1.OtherDevice) bool { return d.GetMachine() != machine })
	}
	if len(found) != 1 || !found[0].GetFree() && (!found[0].GetUnknownData() || !erase) {
		return nil
	}
	return found[0]
}

// driveText describes a drive as "/dev/sdc of m2 (Samsung SSD 870, serial S3Z9NB0K, 2TiB)".
func driveText(d *metav1.OtherDevice) string {
	facts := []string{d.GetModel(), "serial " + d.GetSerial(), format.Size(d.GetSize())}
	return fmt.Sprintf("%s of %s (%s)", d.GetDevice(), d.GetMachine(), strings.TrimPrefix(strings.Join(facts, ", "), ", "))
}

// formatEffects says what adding a drive does. It returns nothing for nil.
func formatEffects(d *metav1.OtherDevice) []string {
	if d == nil {
		return nil
	}
	effects := []string{"this formats the blank drive " + driveText(d) + "."}
	if d.GetUnknownData() {
		effects = []string{"this formats " + driveText(d) + ", and destroys the unknown data on it."}
	}
	if h := d.GetHealth(); apistate.NeedsReplacement(h) {
		effects = append(effects, fmt.Sprintf("that drive is %s: it %s.", h.GetState(), h.GetReason()))
	}
	return effects
}

// addDrive calls AddDisk until the disk serves, and prints its steps and warnings on stderr.
func (inv *invocation) addDrive(ctx context.Context, q *metav1.AddDiskRequest) (r *metav1.AddDiskReply, err error) {
	q.Id = rand.Text()
	w := work{Name: "the addition of the drive " + q.GetSerial(), Resume: inv.sameCommand()}
	if q.GetReplaces() != 0 { // the command may have chosen the drive, which is not free any more
		w.Resume = withKeepData(replaceCommand(q.GetReplaces(), q.GetSerial()), q.GetKeepData())
	}
	err = inv.follow(ctx, w, func(ctx context.Context) (progress, error) {
		r, err = inv.Admin.AddDisk(ctx, q)
		return progress{Text: r.GetStep(), Stage: r.GetStep(), Done: !r.GetPending()}, err
	})
	for _, warning := range r.GetWarnings() {
		inv.Err.Note("Warning: %s", warning)
	}
	return r, err
}

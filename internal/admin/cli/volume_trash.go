package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

// deletedVolumeOut is the result of deleting a volume, in JSON.
type deletedVolumeOut struct {
	deletedOut
	// ID and UntilUnixMs are set if the volume is in the trash.
	ID          uint64 `json:"id,omitempty"`
	UntilUnixMs int64  `json:"until_unix_ms,omitempty"`
}

func volumeDelete() *cobra.Command {
	now, snapshots := false, false
	c := newCommand("delete NAME", "Delete a volume", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := inv.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: args[0], Now: now, WithSnapshots: snapshots})
			if status.Code(err) == codes.FailedPrecondition && inv.isBound(ctx, args[0]) {
				return &callError{Text: fmt.Sprintf("volume %s is bound to a host: unbind it first (ashlar volume unbind %s)", args[0], args[0]), Cause: err}
			}
			if err != nil {
				return err
			}
			return inv.printDeletedVolume(args[0], r)
		})
	c.Long = c.Short + `.

The volume must not be mapped. It is moved to the trash, where
"ashlar volume undelete" can restore it for the metaserver's trash-keep (24
hours by default), unless a disk needs the space earlier.

Scheduled snapshots go to the trash with the volume. Other snapshots, and a
permanent deletion, need --with-snapshots. The volume's backups stay: see
"ashlar backup orphans".`
	c.Example = "  ashlar volume delete vm-1\n  ashlar volume delete vm-1 --now"
	c.Flags().BoolVar(&now, "now", false, "skip the trash and free the space immediately; this cannot be undone")
	c.Flags().BoolVar(&snapshots, "with-snapshots", false, "also delete the volume's snapshots; undelete restores them with the volume")
	return c
}

// printDeletedVolume reports that a volume was deleted, and how to restore it.
func (inv *invocation) printDeletedVolume(name string, r *metav1.DeleteVolumeReply) error {
	meanwhile := "they do not free the volume's space"
	if r.GetUntilUnixMs() != 0 {
		meanwhile = "writes that were in flight may still be applied there"
	}
	inv.warnPendingCopysets(r.GetPendingCopysets(), meanwhile)
	out := deletedVolumeOut{deletedOut{name}, r.GetId(), r.GetUntilUnixMs()}
	if err := inv.Print(out, func(w io.Writer) { writeRow(w, "volume "+name+" deleted") }); err != nil {
		return err
	}
	if out.UntilUnixMs != 0 {
		inv.Err.Note("ashlar volume undelete %d can restore it until %s, unless a disk needs the space.", out.ID, localMinute(out.UntilUnixMs))
	}
	return nil
}

func volumeUndelete() *cobra.Command {
	q := &metav1.UndeleteVolumeRequest{}
	c := newCommand("undelete NAME|ID", "Restore a deleted volume from the trash", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.Volume = args[0]
			v, err := inv.Admin.UndeleteVolume(ctx, q)
			if err != nil {
				return err
			}
			if err := inv.printVolume(v); err != nil {
				return err
			}
			if v.GetReservedEnded() {
				inv.Err.Note("The volume is thin now, because its space is gone. To reserve it again: ashlar volume set %s --reserve", v.GetName())
			}
			inv.Err.Note("No host has access yet: see ashlar volume bind --help and ashlar target map --help.")
			return nil
		})
	c.Long = c.Short + `.

The volume keeps its data, NAA identifier and serial number. Bind or map it
again to give hosts access.`
	c.Example = "  ashlar volume undelete vm-1\n  ashlar volume undelete 17 --as vm-1-old"
	c.Flags().StringVar(&q.NewName, "as", "", "restore the volume under this `NAME`")
	return c
}

func volumePurge() *cobra.Command {
	c := newCommand("purge NAME|ID", "Permanently delete a volume from the trash", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			r, err := inv.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: args[0]})
			if err != nil {
				return err
			}
			return inv.printDeletedVolume(args[0], r)
		})
	c.Long = c.Short + `.

Its space is freed immediately, and it can no longer be restored.

ID may also be that of a volume in the alarm volume-unrecorded, which has data
but is missing from restored metadata.`
	c.Example = "  ashlar volume purge vm-1"
	return c
}

// printDeletedVolumes prints the volumes in the trash. row writes a row, to which it may add the labels.
func (inv *invocation) printDeletedVolumes(out []volumeOut, row func(w io.Writer, labels string, cells ...any)) error {
	return inv.Print(out, func(w io.Writer) {
		row(w, "LABELS", "NAME", "ID", "SIZE", "ALLOCATED", "DELETED", "UNTIL")
		for _, v := range out {
			until := "you purge it"
			if v.UntilUnixMs != 0 {
				until = localMinute(v.UntilUnixMs)
			}
			row(w, format.List(labels.Pairs(v.Labels)),
				v.Name, v.ID, format.Size(v.SizeBytes), adminapi.SizeText(v.AllocatedBytes, v.AllocatedUnknown), format.Age(v.DeletedUnixMs), until)
		}
	})
}

package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	attachedUsage = "roll back although hosts have not logged out; each must have unmounted the volume, or be switched off"
	keepAsUsage   = "save the current content as the snapshot `NAME` (default: before-rollback-DATE-TIME)"
)

func volumeRollback() *cobra.Command {
	q := &metav1.RollbackVolumesRequest{}
	to := ""
	c := newCommand("rollback VOLUME[,VOLUME...] --to SNAPSHOT", "Roll volumes back to a snapshot", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			if q.Volumes, err = parseRollbacks(args[0], to); err != nil {
				return err
			}
			if err := inv.resolveSources(ctx, q.GetVolumes()); err != nil {
				return err
			}
			names := collect(q.GetVolumes(), (*metav1.VolumeRollback).GetName)
			wasFilling, err := inv.filling(ctx, names)
			if err != nil {
				return err
			}
			r, err := inv.rollBack(ctx, q, len(wasFilling) > 0)
			if err != nil {
				return inv.explainUnfinished(err, "rollback", names[0])
			}
			inv.warnChanged(r)
			defer inv.noteFills(r.GetVolumes())
			table := func(w io.Writer) {
				for i, v := range r.GetVolumes() {
					from := q.GetVolumes()[i]
					writeRolledBack(w, v, strings.TrimPrefix(from.GetSnapshotVolume()+"@"+from.GetSnapshot(), "@"))
				}
				inv.writeUndo(w, r.GetVolumes(), wasFilling)
			}
			if len(r.GetVolumes()) == 1 {
				return inv.Print(newVolumeOut(r.GetVolumes()[0]), table)
			}
			return inv.Print(newVolumesOut(r.GetVolumes()), table)
		})
	c.Long = c.Short + `.

The current content is first saved as a new snapshot. The volume keeps its
identity, its LUNs and all its snapshots, and takes the size of the snapshot.
Several volumes are rolled back together, or not at all.

SNAPSHOT is the NAME of the volumes' own snapshot, or OTHER[,OTHER...]@NAME with
one other volume for each. No data is copied, unless the other volume is stored
in other copysets. The volume is then filled from the snapshot while hosts use
it: see "ashlar volume fill". A rollback during a fill ends it, and the saved
snapshot then lacks the unfilled blocks.

The command refuses while a host has not logged out, also if its connection is
broken, because its cache would corrupt the restored content. docs/hosts.md has
the steps for a host that stays logged in.`
	c.Example = "  ashlar volume rollback vm-1 --to before-upgrade\n  ashlar volume rollback db,db-log --to monday\n" +
		"  ashlar volume rollback test,test-log --to db,db-log@monday"
	c.Flags().Var(ListFlag(&to), "to", "the `SNAPSHOT`: its NAME, or OTHER[,OTHER...]@NAME")
	c.Flags().BoolVar(&q.Attached, "attached", false, attachedUsage)
	c.Flags().StringVar(&q.KeepAs, "keep-as", "", keepAsUsage)
	requireFlag(c, "to")
	setDefaultTimeout(c, workTimeout)
	return c
}

// parseRollbacks parses the argument of a rollback, and the value of its --to.
func parseRollbacks(arg, to string) (rollbacks []*metav1.VolumeRollback, err error) {
	if strings.Contains(arg, "@") {
		return nil, fmt.Errorf("specify the snapshot with --to: ashlar volume rollback %s", strings.Replace(arg, "@", " --to ", 1))
	}
	names, err := parseVolumes(arg)
	if err != nil {
		return nil, err
	}
	owners, snapshot := names, to
	if strings.Contains(to, "@") {
		if owners, snapshot, err = parseSnapshotGroup(to); err != nil {
			return nil, fmt.Errorf("--to: %w", err)
		}
		if len(owners) != len(names) {
			return nil, fmt.Errorf("--to %s has %s for %s: specify one for each, in the same order",
				to, format.Counted(len(owners), "snapshot"), format.Counted(len(names), "volume"))
		}
	}
	for i, name := range names {
		r := &metav1.VolumeRollback{Name: name, Snapshot: snapshot}
		if owner := owners[i]; owner != name {
			// Such as "db,log --to log,db@monday", which would exchange the contents.
			if slices.Contains(names, owner) && slices.Contains(owners, name) {
				return nil, fmt.Errorf("--to %s would give %s the content of %s: list the volumes in the same order", to, name, owner)
			}
			r.SnapshotVolume = owner
		}
		rollbacks = append(rollbacks, r)
	}
	return rollbacks, nil
}

// resolveSources resolves the name of the snapshot if it is one of other volumes.
func (inv *invocation) resolveSources(ctx context.Context, rollbacks []*metav1.VolumeRollback) error {
	owners := collect(rollbacks, (*metav1.VolumeRollback).GetSnapshotVolume)
	if slices.Contains(owners, "") {
		return nil
	}
	name, err := inv.resolveSnapshot(ctx, rollbacks[0].GetSnapshot(), owners...)
	for _, r := range rollbacks {
		r.Snapshot = name
	}
	return err
}

// rollBack uses RollbackVolume where it can, which older metaservers have too. That call returns no warnings.
func (inv *invocation) rollBack(ctx context.Context, q *metav1.RollbackVolumesRequest, wantWarnings bool) (*metav1.ChangedVolumes, error) {
	first := q.GetVolumes()[0]
	if len(q.GetVolumes()) > 1 || first.GetSnapshotVolume() != "" || wantWarnings {
		return inv.Admin.RollbackVolumes(ctx, q)
	}
	v, err := inv.Admin.RollbackVolume(ctx, &metav1.RollbackVolumeRequest{
		Name: first.GetName(), Snapshot: first.GetSnapshot(), Attached: q.GetAttached(), KeepAs: q.GetKeepAs(),
	})
	return &metav1.ChangedVolumes{Volumes: []*metav1.Volume{v}}, err
}

// filling returns those of the named volumes that are being filled. It leaves refusals to the call that changes them.
func (inv *invocation) filling(ctx context.Context, names []string) (filling []string, err error) {
	for _, name := range names {
		v, err := callWithTimeout(ctx, inv, inv.Admin.ShowVolume, &metav1.ShowVolumeRequest{Name: name})
		if isOutage(err) {
			return nil, err
		}
		if v.GetFill() != nil {
			filling = append(filling, name)
		}
	}
	return filling, nil
}

func writeRolledBack(w io.Writer, v *metav1.Volume, to string) {
	writeRow(w, fmt.Sprintf("volume %s rolled back to %s (%s)", v.GetName(), to, format.Size(v.GetSize())))
}

// writeUndo writes the commands that undo a rollback. There is none for a volume that was being filled, because its kept
// snapshot lacks the unfilled blocks.
func (inv *invocation) writeUndo(w io.Writer, volumes []*metav1.Volume, wasFilling []string) {
	groups := map[string][]string{}
	for _, v := range volumes {
		if kept := v.GetBeforeRollback(); kept != "" && !slices.Contains(wasFilling, v.GetName()) {
			groups[kept] = append(groups[kept], v.GetName())
		}
	}
	for _, kept := range slices.Sorted(maps.Keys(groups)) {
		names, what := strings.Join(groups[kept], ","), "that"
		if len(groups[kept]) < len(volumes) {
			what += " for " + names
		}
		writeRow(w, fmt.Sprintf("To undo %s: %s", what, inv.commandLine("ashlar volume rollback "+names+" --to "+kept)))
	}
}

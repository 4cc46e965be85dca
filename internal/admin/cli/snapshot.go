package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// snapshotCommand returns the command "volume snapshot".
func snapshotCommand() *cobra.Command {
	group := newGroup("snapshot", "Manage snapshots, their schedules and retention", snapshotCreate(), snapshotList(), snapshotShow(), snapshotDelete(), snapshotSchedule(),
		snapshotDefaultSchedule())
	group.Aliases = []string{"snap", "snapshots"}
	return group
}

// snapshotOut is a snapshot in JSON.
type snapshotOut struct {
	Volume        string `json:"volume"`
	VolumeID      uint64 `json:"volume_id"`
	Name          string `json:"name"`
	Cut           uint64 `json:"cut"`
	State         string `json:"state" from:"-"`
	SizeBytes     uint64 `json:"size_bytes"`
	CreatedUnixMs int64  `json:"created_unix_ms"`
	Scheduled     bool   `json:"scheduled"`
	// ForBackup is set if the cluster keeps the snapshot only for backups or a standby, and deletes it by itself.
	ForBackup bool `json:"for_backup,omitempty"`
	// These fields are null until the space usage has been computed.
	UsedBytes     *uint64 `json:"used_bytes" from:"-"`
	UniqueBytes   *uint64 `json:"unique_bytes" from:"-"`
	CountedUnixMs *int64  `json:"counted_unix_ms" from:"-"`
	// Together is omitted from lists.
	Together []string `json:"together,omitempty"`
	// Clones are the volumes that inherit from the snapshot. They are also omitted from lists.
	Clones []string `json:"clones,omitempty"`
	// Lost is set if the snapshot has blocks that were lost in a salvage. Lists do not count them.
	Lost *lostOut `json:"lost,omitempty"`
}

var newSnapshotOut = converter[*metav1.Snapshot, snapshotOut]()

func (o *snapshotOut) derive(from proto.Message) {
	m := from.(*metav1.Snapshot)
	o.State = strings.ToLower(strings.TrimPrefix(m.GetState().String(), "SNAPSHOT_STATE_"))
	if space := m.GetSpace(); space != nil {
		o.UsedBytes = &space.Used
		o.UniqueBytes = &space.Unique
		o.CountedUnixMs = &space.CountedUnixMs
	}
}

func (o *snapshotOut) String() string { return o.Volume + "@" + o.Name }

// stateText returns the state for a table.
func (o *snapshotOut) stateText() string {
	text := o.State
	if o.ForBackup {
		text += ", for backups"
	}
	if o.Lost != nil {
		text += ", has lost blocks"
	}
	return text
}

func bytesText(n *uint64) string {
	if n == nil {
		return "-"
	}
	return format.Size(*n)
}

// parseVolumes parses VOLUME[,VOLUME…].
func parseVolumes(arg string) ([]string, error) {
	names := strings.Split(arg, ",")
	for i := range names {
		names[i] = strings.TrimSpace(names[i])
		if names[i] == "" {
			return nil, fmt.Errorf("%q contains an empty name: expected a comma-separated list of volumes, such as db,log", arg)
		}
	}
	return names, nil
}

// parseSnapshotName parses VOLUME@NAME.
func parseSnapshotName(arg string) (volume, name string, err error) {
	volume, name, _ = strings.Cut(arg, "@")
	if volume == "" || name == "" || strings.Contains(name, "@") {
		return "", "", fmt.Errorf("%q is not a snapshot name: expected VOLUME@NAME, as shown by ashlar volume snapshot list", arg)
	}
	return volume, name, nil
}

// parseSnapshotGroup parses VOLUME[,VOLUME…]@NAME.
func parseSnapshotGroup(arg string) (volumes []string, name string, err error) {
	list, name, err := parseSnapshotName(arg)
	if err == nil {
		volumes, err = parseVolumes(list)
	}
	return volumes, name, err
}

// findSnapshot returns the named snapshot, without its space usage.
func findSnapshot(ctx context.Context, inv *invocation, volume, name string) (*metav1.Snapshot, error) {
	name, err := inv.resolveSnapshot(ctx, name, volume)
	if err != nil {
		return nil, err
	}
	return callWithTimeout(ctx, inv, inv.Admin.ShowSnapshot, &metav1.ShowSnapshotRequest{Volume: volume, Name: name, NoSpace: true})
}

// snapshotTimeout allows for five attempts at the write barrier, or for a metaserver failover.
const snapshotTimeout = time.Minute

func snapshotCreate() *cobra.Command {
	name := ""
	c := newCommand("create VOLUME[,VOLUME...] --name NAME", "Take a snapshot of one or more volumes", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			arg, at, named := strings.Cut(args[0], "@")
			switch {
			case named && name != "" && name != at:
				return fmt.Errorf("conflicting snapshot names %q and %q: specify only one", at, name)
			case named:
				name = at
			case name == "":
				return errors.New("--name is missing: ashlar volume snapshot create VOLUME[,VOLUME...] --name NAME")
			}
			volumes, err := parseVolumes(arg)
			if err != nil {
				return err
			}
			r, err := inv.Admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: volumes, Name: name})
			if err != nil {
				return err
			}
			out := newSnapshotsOut(r.GetSnapshots())
			return inv.Print(out, func(w io.Writer) {
				for i := range out {
					writeRow(w, "snapshot "+out[i].String()+" taken")
				}
			})
		})
	c.Long = c.Short + `.

Up to 64 volumes are captured at the same instant (a consistency group), while
hosts continue to write. The snapshot is crash-consistent: it contains what a
power failure of all hosts at that instant would leave. No data is copied.

The first snapshot in a cluster finishes a pending upgrade. Afterwards, no
daemon can be downgraded to a release without snapshots.`
	c.Example = "  ashlar volume snapshot create vm-1 --name before-upgrade\n  ashlar volume snapshot create db,db-log --name monday"
	c.Flags().StringVar(&name, "name", "", "`NAME` of the snapshot, used for every volume")
	setDefaultTimeout(c, snapshotTimeout)
	return c
}

var newSnapshotsOut = converter[[]*metav1.Snapshot, []snapshotOut]()

const snapshotSpaceHelp = `USED is the amount of data in a snapshot. UNIQUE is the data that it shares with
neither the volume nor another snapshot, which deleting it would free. Both
count one replica and exclude inherited data. The space of a snapshot that is
the base of clones is freed with its last clone.`

func snapshotList() *cobra.Command {
	q := &metav1.ListSnapshotsRequest{}
	c := newCommand("list [VOLUME]", "List all snapshots, or a volume's snapshots with their space usage", cobra.MaximumNArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.Volume = strings.Join(args, "")
			r, err := inv.Admin.ListSnapshots(ctx, q)
			if err != nil {
				return err
			}
			inv.notePage(r.GetNext())
			if r.GetUncounted() != "" {
				inv.Err.Note("Space usage is not up to date: %s", r.GetUncounted())
			}
			out := newSnapshotsOut(r.GetSnapshots())
			return inv.Print(out, func(w io.Writer) {
				columns := 4 + 2*len(args)
				writeRow(w, []any{"SNAPSHOT", "TAKEN", "STATE", "SIZE", "USED", "UNIQUE"}[:columns]...)
				for i := range out {
					o := &out[i]
					writeRow(w, []any{o, localTime(o.CreatedUnixMs), o.stateText(), format.Size(o.SizeBytes), bytesText(o.UsedBytes), bytesText(o.UniqueBytes)}[:columns]...)
				}
			})
		})
	c.Long = c.Short + ".\n\n" + snapshotSpaceHelp
	pageFlags(c, &q.Limit, &q.After)
	return c
}

func snapshotShow() *cobra.Command {
	c := newCommand("show VOLUME@NAME", "Show a snapshot and its space usage", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		volume, name, err := parseSnapshotName(args[0])
		if err == nil {
			name, err = inv.resolveSnapshot(ctx, name, volume)
		}
		if err != nil {
			return err
		}
		m, err := inv.Admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: volume, Name: name})
		if err != nil {
			return err
		}
		o := newSnapshotOut(m)
		if o.UsedBytes == nil {
			inv.Err.Note("Space usage has not been computed yet: see ashlar volume snapshot list %s", volume)
		}
		return inv.Print(o, func(w io.Writer) {
			writeField(w, "Snapshot", &o)
			writeField(w, "State", o.State)
			writeField(w, "Taken", localTime(o.CreatedUnixMs)+", "+format.Age(o.CreatedUnixMs))
			writeField(w, "Together with", format.List(o.Together))
			writeField(w, "Base of", format.List(o.Clones))
			writeField(w, "Scheduled", format.YesNo(o.Scheduled))
			if o.ForBackup {
				writeField(w, "For backups", "yes, the cluster deletes it when it is no longer needed")
			}
			writeField(w, "Size", format.Size(o.SizeBytes))
			writeField(w, "Used", bytesText(o.UsedBytes))
			writeField(w, "Unique", bytesText(o.UniqueBytes))
			o.Lost.write(w)
		})
	})
	c.Long = c.Short + ".\n\n" + latestSnapshotHelp + "\n\n" + snapshotSpaceHelp
	return c
}

// deletedSnapshotsOut is the result of deleting snapshots, in JSON.
type deletedSnapshotsOut struct {
	Deleted         string   `json:"deleted"`
	PendingCopysets []uint64 `json:"pending_copysets"`
}

func snapshotDelete() *cobra.Command {
	q := &metav1.DeleteSnapshotRequest{}
	c := newCommand("delete VOLUME[,VOLUME...]@NAME", "Delete a snapshot permanently", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			volumes := args[0]
			text := "snapshots of " + args[0] + " without a record"
			if !q.GetUnrecorded() {
				if volumes, q.Name, err = parseSnapshotName(args[0]); err != nil {
					return err
				}
				text = "snapshot " + args[0]
			}
			if q.Volumes, err = parseVolumes(volumes); err != nil {
				return err
			}
			r, err := inv.Admin.DeleteSnapshot(ctx, q)
			if err != nil {
				return err
			}
			if n := len(r.GetPendingCopysets()); n > 0 {
				inv.Err.Note("%d copysets have not responded yet and will free the space when they do: see ashlar cluster status", n)
			}
			return inv.Print(deletedSnapshotsOut{args[0], orEmpty(r.GetPendingCopysets())}, func(w io.Writer) { writeRow(w, text+" deleted") })
		})
	c.Long = c.Short + `.

Its space is freed in the background.`
	c.Example = "  ashlar volume snapshot delete vm-1@before-upgrade\n  ashlar volume snapshot delete db,db-log@monday"
	c.Flags().BoolVar(&q.Force, "force", false, "delete the snapshot even if it is being exported; the export then fails")
	c.Flags().BoolVar(&q.Unrecorded, "unrecorded", false, "delete the snapshots of one VOLUME that were recovered after a metadata restore")
	return c
}

// Package snapshot has the commands that take, list, compare, export and delete snapshots, and their schedules.
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/size"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/verb"
)

// Commands returns the subcommands of "ashlar volume".
func Commands() []*cobra.Command {
	group := verb.Group("snapshot", "Take, list, schedule and delete snapshots", create(), list(), show(), remove(), schedule())
	group.Aliases = []string{"snap", "snapshots"}
	return []*cobra.Command{group, diff(), export()}
}

// snapshotOut is a snapshot in JSON.
type snapshotOut struct {
	Volume        string `json:"volume"`
	VolumeID      uint64 `json:"volume_id"`
	Name          string `json:"name"`
	Cut           uint64 `json:"cut"`
	State         string `json:"state"`
	SizeBytes     uint64 `json:"size_bytes"`
	CreatedUnixMs int64  `json:"created_unix_ms"`
	Scheduled     bool   `json:"scheduled"`
	// The space is null while it is not counted.
	UsedBytes     *uint64 `json:"used_bytes"`
	UniqueBytes   *uint64 `json:"unique_bytes"`
	CountedUnixMs *int64  `json:"counted_unix_ms"`
	// Together is left out of lists.
	Together []string `json:"together,omitempty"`
	// Clones are the volumes that inherit from it; they are left out of lists too.
	Clones []string `json:"clones,omitempty"`
}

func newOut(m *metav1.Snapshot) snapshotOut {
	o := snapshotOut{
		Volume: m.GetVolume(), VolumeID: m.GetVolumeId(), Name: m.GetName(), Cut: m.GetCut(), SizeBytes: m.GetSize(),
		State:         strings.ToLower(strings.TrimPrefix(m.GetState().String(), "SNAPSHOT_STATE_")),
		CreatedUnixMs: m.GetCreatedUnixMs(), Scheduled: m.GetScheduled(), Together: m.GetTogether(), Clones: m.GetClones(),
	}
	if s := m.GetSpace(); s != nil {
		o.UsedBytes, o.UniqueBytes, o.CountedUnixMs = &s.Used, &s.Unique, &s.CountedUnixMs
	}
	return o
}

func (o *snapshotOut) String() string { return o.Volume + "@" + o.Name }

func bytesText(n *uint64) string {
	if n == nil {
		return "-"
	}
	return size.Text(*n)
}

// clock formats a time in milliseconds since 1970 as local date and time.
func clock(unixMs int64) string {
	if unixMs == 0 {
		return "-"
	}
	return time.UnixMilli(unixMs).Format(time.DateTime)
}

// volumesOf reads VOLUME[,VOLUME…].
func volumesOf(arg string) ([]string, error) {
	names := strings.Split(arg, ",")
	for i := range names {
		if names[i] = strings.TrimSpace(names[i]); names[i] == "" {
			return nil, fmt.Errorf("%q has an empty name: give volumes with commas, such as db,log", arg)
		}
	}
	return names, nil
}

// NameOf reads VOLUME@NAME.
func NameOf(arg string) (volume, name string, err error) {
	volume, name, _ = strings.Cut(arg, "@")
	if volume == "" || name == "" || strings.Contains(name, "@") {
		return "", "", fmt.Errorf("%q names no snapshot: give VOLUME@NAME, as ashlar volume snapshot list shows it", arg)
	}
	return volume, name, nil
}

// find returns the snapshot with a name, without its space.
func find(ctx context.Context, s *verb.Session, volume, name string) (*metav1.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	return s.Admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: volume, Name: name, NoSpace: true})
}

// createTimeout leaves time for five cuts, or for a new level and the next metaserver.
const createTimeout = time.Minute

func create() *cobra.Command {
	name := ""
	c := verb.New("create VOLUME[,VOLUME...] --name NAME", "Take a snapshot of up to 64 volumes at one instant, while hosts write", cobra.ExactArgs(1),
		func(ctx context.Context, s *verb.Session, args []string) error {
			arg, at, named := strings.Cut(args[0], "@")
			switch {
			case named && name != "" && name != at:
				return fmt.Errorf("the snapshot has two names, %q and %q: give one", at, name)
			case named:
				name = at
			case name == "":
				return errors.New("--name is missing: ashlar volume snapshot create VOLUME[,VOLUME...] --name NAME")
			}
			volumes, err := volumesOf(arg)
			if err != nil {
				return err
			}
			r, err := s.Admin.CreateSnapshot(ctx, &metav1.CreateSnapshotRequest{Volumes: volumes, Name: name})
			if err != nil {
				return err
			}
			out := outs(r.GetSnapshots())
			return s.Print(out, func(w io.Writer) {
				for i := range out {
					verb.Row(w, "snapshot "+out[i].String()+" taken")
				}
			})
		})
	c.Long = c.Short + ".\n\nThe snapshot has the data that a power cut of all hosts at that instant would leave. No data is copied.\n" +
		"The first snapshot of a cluster finishes its upgrade: after it no daemon can go back to a release without snapshots."
	c.Flags().StringVar(&name, "name", "", "`NAME` of the snapshot, the same for each volume")
	verb.DefaultTimeout(c, createTimeout)
	return c
}

func outs(all []*metav1.Snapshot) []snapshotOut {
	out := []snapshotOut{}
	for _, m := range all {
		out = append(out, newOut(m))
	}
	return out
}

const spaceHelp = "USED is the data in a snapshot. UNIQUE is the data that no other snapshot and not the volume has: a deletion frees it.\n" +
	"Both count one copy, and no data that the snapshot inherits. A snapshot that is a base frees its data with its last clone."

func list() *cobra.Command {
	c := verb.New("list [VOLUME]", "List the snapshots of a volume with their space, or those of all volumes", cobra.MaximumNArgs(1),
		func(ctx context.Context, s *verb.Session, args []string) error {
			r, err := s.Admin.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{Volume: strings.Join(args, "")})
			if err != nil {
				return err
			}
			if r.GetUncounted() != "" {
				s.Err.Note("The space is not up to date: %s", r.GetUncounted())
			}
			out := outs(r.GetSnapshots())
			return s.Print(out, func(w io.Writer) {
				columns := 4 + 2*len(args)
				verb.Row(w, []any{"SNAPSHOT", "TAKEN", "STATE", "SIZE", "USED", "UNIQUE"}[:columns]...)
				for i := range out {
					o := &out[i]
					verb.Row(w, []any{o, clock(o.CreatedUnixMs), o.State, size.Text(o.SizeBytes), bytesText(o.UsedBytes), bytesText(o.UniqueBytes)}[:columns]...)
				}
			})
		})
	c.Long = c.Short + ".\n\n" + spaceHelp
	return c
}

func show() *cobra.Command {
	c := verb.New("show VOLUME@NAME", "Show a snapshot with its space", cobra.ExactArgs(1), func(ctx context.Context, s *verb.Session, args []string) error {
		volume, name, err := NameOf(args[0])
		if err != nil {
			return err
		}
		m, err := s.Admin.ShowSnapshot(ctx, &metav1.ShowSnapshotRequest{Volume: volume, Name: name})
		if err != nil {
			return err
		}
		o := newOut(m)
		if o.UsedBytes == nil {
			s.Err.Note("The space is not counted yet: see ashlar volume snapshot list %s", volume)
		}
		return s.Print(o, func(w io.Writer) {
			verb.Field(w, "Snapshot", &o)
			verb.Field(w, "State", o.State)
			verb.Field(w, "Taken", clock(o.CreatedUnixMs)+", "+verb.Age(o.CreatedUnixMs))
			verb.Field(w, "Together with", verb.List(o.Together))
			verb.Field(w, "Base of", verb.List(o.Clones))
			verb.Field(w, "Scheduled", verb.Yes(o.Scheduled))
			verb.Field(w, "Size", size.Text(o.SizeBytes))
			verb.Field(w, "Used", bytesText(o.UsedBytes))
			verb.Field(w, "Unique", bytesText(o.UniqueBytes))
		})
	})
	c.Long = c.Short + ".\n\n" + spaceHelp
	return c
}

// deletedOut is the answer to a deletion in JSON.
type deletedOut struct {
	Deleted         string   `json:"deleted"`
	PendingCopysets []uint64 `json:"pending_copysets"`
}

func remove() *cobra.Command {
	q := &metav1.DeleteSnapshotRequest{}
	c := verb.New("delete VOLUME[,VOLUME...]@NAME", "Delete a snapshot for good; its space comes back in the background", cobra.ExactArgs(1),
		func(ctx context.Context, s *verb.Session, args []string) (err error) {
			volumes, text := args[0], "snapshots of "+args[0]+" without a record"
			if !q.GetUnrecorded() {
				if volumes, q.Name, err = NameOf(args[0]); err != nil {
					return err
				}
				text = "snapshot " + args[0]
			}
			if q.Volumes, err = volumesOf(volumes); err != nil {
				return err
			}
			r, err := s.Admin.DeleteSnapshot(ctx, q)
			if err != nil {
				return err
			}
			if n := len(r.GetPendingCopysets()); n > 0 {
				s.Err.Note("%d copysets have not answered yet, and keep their space until they do: see ashlar cluster status", n)
			}
			return s.Print(deletedOut{args[0], verb.OrEmpty(r.GetPendingCopysets())}, func(w io.Writer) { verb.Row(w, text+" deleted") })
		})
	c.Flags().BoolVar(&q.Force, "force", false, "delete the snapshot although an export holds it; the export fails")
	c.Flags().BoolVar(&q.Unrecorded, "unrecorded", false, "delete the snapshots of one VOLUME that were recovered after a metadata restore")
	return c
}

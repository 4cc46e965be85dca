package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// volumeBackupOut is the backup of one volume in JSON.
type volumeBackupOut struct {
	ID             string   `json:"id"`
	Volume         string   `json:"volume"`
	Group          []string `json:"group"`
	Repository     string   `json:"repository"`
	ClusterID      string   `json:"cluster_id"`
	Foreign        bool     `json:"foreign"`
	NAA            string   `json:"naa"`
	Snapshot       string   `json:"snapshot"`
	Scheduled      bool     `json:"scheduled"`
	SizeBytes      uint64   `json:"size_bytes"`
	LogicalBlock   uint32   `json:"logical_block_bytes"`
	Pool           string   `json:"pool"`
	DataBytes      uint64   `json:"data_bytes"`
	UploadedBytes  uint64   `json:"uploaded_bytes"`
	TakenUnixMs    int64    `json:"taken_unix_ms"`
	FinishedUnixMs int64    `json:"finished_unix_ms"`
	// Parent is the id of the backup with which this one was compared, or empty for a full backup.
	Parent         string `json:"parent"`
	VerifiedUnixMs int64  `json:"verified_unix_ms"`
	Damage         string `json:"damage"`
	// BeforeSalvage is set in a list for the last backup from before a salvage, which retention keeps.
	BeforeSalvage bool `json:"before_salvage,omitempty"`
}

func newVolumeBackupsOut(all []*metav1.VolumeBackup) []volumeBackupOut {
	out := []volumeBackupOut{}
	for _, b := range all {
		out = append(out, volumeBackupOut{
			ID: b.GetRef().GetId(), Volume: b.GetVolume(), Group: groupOf(b), Repository: b.GetRepository(), ClusterID: b.GetRef().GetCluster(),
			Foreign: b.GetForeign(), NAA: b.GetRef().GetFamily(), Snapshot: b.GetSnapshot(), Scheduled: b.GetScheduled(), SizeBytes: b.GetSize(),
			LogicalBlock: b.GetLogicalBlock(), Pool: b.GetPool(), DataBytes: b.GetDataBytes(), UploadedBytes: b.GetUploadedBytes(),
			TakenUnixMs: b.GetTakenUnixMs(), FinishedUnixMs: b.GetFinishedUnixMs(), Parent: b.GetParent().GetId(),
			VerifiedUnixMs: b.GetVerifiedUnixMs(), Damage: b.GetDamage(), BeforeSalvage: b.GetBeforeSalvage(),
		})
	}
	return out
}

func backupList() *cobra.Command {
	q := &metav1.ListBackupsRequest{}
	c := newCommand("list [VOLUME]", "List backups", cobra.MaximumNArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		q.Volume = firstArg(args)
		r, err := adminapi.AllBackups(ctx, q, func(ctx context.Context, page *metav1.ListBackupsRequest) (*metav1.ListBackupsReply, error) {
			return callWithTimeout(ctx, inv, inv.Admin.ListBackups, page)
		})
		if err != nil {
			return err
		}
		inv.noteAsOf(q.GetAsOfUnixMs(), r.GetNotes())
		if len(r.GetBackups()) == 0 && !q.GetScan() && q.GetAsOfUnixMs() == 0 {
			defer inv.Err.Note("Only this cluster's backups are listed. To include those of other clusters, add --scan.")
		}
		return inv.printBackups(r.GetBackups(), r.GetWarnings())
	})
	c.Long = c.Short + `.

The list has a line for each volume of each backup, oldest first. DATA is what
a restore writes, and UPLOADED what the backup added to the repository. VOLUME
is the name that the volume had at the time of the backup.`
	c.Example = "  ashlar backup list\n  ashlar backup list db --repository offsite --scan"
	c.Flags().StringVar(&q.Repository, "repository", "", "only list the backups in the repository `NAME`")
	c.Flags().BoolVar(&q.Scan, "scan", false, "read the list from the repositories, and include the backups of other clusters")
	addAsOfFlag(c, &q.AsOfUnixMs)
	markLongRunning(c)
	setDefaultTimeout(c, repositoryTimeout)
	return listWithoutCluster(c)
}

// printBackups prints a list of backups. It returns an error if there are warnings, because the list may be incomplete.
func (inv *invocation) printBackups(all []*metav1.VolumeBackup, warnings []string) error {
	out := newVolumeBackupsOut(all)
	err := inv.Print(out, func(w io.Writer) {
		heads := []any{"ID", "VOLUME", "REPOSITORY", "TAKEN", "SIZE", "DATA", "UPLOADED", "SCHEDULED", "VERIFIED"}
		if slices.ContainsFunc(out, func(o volumeBackupOut) bool { return o.Foreign || o.ClusterID != out[0].ClusterID }) {
			heads = append(heads, "CLUSTER")
		}
		writeRow(w, heads...)
		for i, o := range out {
			cells := []any{
				o.ID, o.Volume, format.OrDash(o.Repository), localMinute(o.TakenUnixMs), format.Size(o.SizeBytes), format.Size(o.DataBytes),
				format.Size(o.UploadedBytes), format.YesNo(o.Scheduled), adminapi.BackupCheck(all[i]), o.ClusterID,
			}
			writeRow(w, cells[:len(heads)]...)
		}
	})
	var kept []string
	for _, o := range out {
		if o.BeforeSalvage {
			kept = append(kept, o.ID)
		}
	}
	if len(kept) > 0 {
		inv.Err.Note("The last backups from before a salvage are kept until you delete them: %s", strings.Join(slices.Compact(kept), ", "))
	}
	if err != nil || len(warnings) == 0 {
		return err
	}
	return errors.New("the list may be incomplete:\n  " + strings.Join(warnings, "\n  "))
}

func backupShow() *cobra.Command {
	b := &metav1.BackupSelector{}
	c := newCommand("show BACKUP", "Show a backup", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		if err := selectBackup(b, args[0]); err != nil {
			return err
		}
		r, err := inv.Admin.ShowBackup(ctx, &metav1.ShowBackupRequest{Backup: b})
		if err != nil {
			return err
		}
		out := newVolumeBackupsOut(r.GetBackups())
		return inv.Print(out, func(w io.Writer) {
			for i, o := range out {
				if i == 0 {
					o.writeGroup(w)
				}
				writeRow(w)
				o.writeVolume(w)
			}
		})
	})
	c.Long = c.Short + ".\n\n" + backupNameHelp
	c.Example = "  ashlar backup show db@latest"
	addSelectorFlags(c, b)
	setDefaultTimeout(c, repositoryTimeout)
	return c
}

// writeGroup writes the fields that all volumes of a backup share.
func (o *volumeBackupOut) writeGroup(w io.Writer) {
	cluster := o.ClusterID
	if o.Foreign {
		cluster += " (another cluster)"
	}
	writeField(w, "Backup", o.ID)
	writeField(w, "Repository", o.Repository)
	writeField(w, "Cluster", cluster)
	writeField(w, "Volumes", format.List(o.Group))
	writeField(w, "Taken", localTime(o.TakenUnixMs)+", "+format.Age(o.TakenUnixMs))
	writeField(w, "Scheduled", format.YesNo(o.Scheduled))
}

func (o *volumeBackupOut) writeVolume(w io.Writer) {
	uploaded := format.SizeWithUnit(o.UploadedBytes) + ", full backup"
	if o.Parent != "" {
		uploaded = format.SizeWithUnit(o.UploadedBytes) + ", changes since " + o.Parent
	}
	writeField(w, "Volume", o.Volume)
	writeField(w, "Snapshot", o.Snapshot)
	writeField(w, "NAA", o.NAA)
	writeField(w, "Size", format.Size(o.SizeBytes))
	writeField(w, "Data", format.Size(o.DataBytes))
	writeField(w, "Uploaded", uploaded)
	writeField(w, "Finished", localTime(o.FinishedUnixMs))
	writeField(w, "Verified", format.Age(o.VerifiedUnixMs))
	if o.Damage != "" {
		writeField(w, "Damage", o.Damage)
	}
}

// backupStatusOut summarizes a volume's backups in one repository, in JSON.
type backupStatusOut struct {
	Repository string `json:"repository"`
	Last       string `json:"last"`
	LastUnixMs int64  `json:"last_unix_ms"`
	Backups    uint32 `json:"backups"`
	Job        uint64 `json:"job"`
	Error      string `json:"error"`
	Overdue    bool   `json:"overdue"`
	Paused     string `json:"paused"`
}

func (o backupStatusOut) String() string {
	text := "none yet in " + o.Repository
	if o.Last != "" {
		text = fmt.Sprintf("%s in %s, %s (%d in total)", o.Last, o.Repository, format.Age(o.LastUnixMs), o.Backups)
	}
	if o.Overdue {
		text += "; overdue"
	}
	if o.Paused != "" {
		text += "; paused, because " + o.Paused
	}
	if o.Job != 0 {
		text += fmt.Sprintf("; job %d is in progress", o.Job)
	}
	if o.Error != "" {
		text += "; the last attempt failed: " + o.Error
	}
	return text
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// backupWait is the default --timeout of backup and restore.
const backupWait = 30 * time.Minute

// backupOut describes a backup in JSON.
type backupOut struct {
	File       string `json:"file"`
	SizeBytes  uint64 `json:"size_bytes"`
	Records    uint64 `json:"records"`
	ClusterID  string `json:"cluster_id"`
	TimeUnixMs int64  `json:"time_unix_ms"`
}

func (o *backupOut) table(w io.Writer) {
	writeField(w, "File", o.File)
	writeField(w, "Size", format.Size(o.SizeBytes))
	writeField(w, "Records", o.Records)
	writeField(w, "Cluster", o.ClusterID)
	writeField(w, "Time", time.UnixMilli(o.TimeUnixMs).Local().Format(time.DateTime))
}

func newBackupOut(name string, bytes uint64, f *metav1.BackupFile) *backupOut {
	return &backupOut{File: name, SizeBytes: bytes, Records: f.GetRecords(), ClusterID: f.GetClusterId(), TimeUnixMs: f.GetTimeUnixMs()}
}

func metadataBackup() *cobra.Command {
	force := false
	c := newCommand("backup FILE", "Back up the cluster's metadata to a file", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			return inv.backup(ctx, args[0], force)
		})
	c.Long = c.Short + `.

The backup contains the metadata, such as volumes, targets and access lists. It
does not contain volume data: use "ashlar backup create" for that. If FILE is -,
the backup is written to stdout.`
	c.Example = "  ashlar metadata backup records-$(date +%F).gz"
	c.Flags().BoolVar(&force, "force", false, "overwrite FILE if it exists")
	setDefaultTimeout(c, backupWait)
	return c
}

// backup writes a metadata backup to a file, or to stdout for "-".
func (inv *invocation) backup(ctx context.Context, name string, force bool) error {
	if name == "-" {
		o, err := inv.fetchBackup(ctx, name, inv.Out)
		if err == nil {
			inv.Err.Note("backed up %d records of cluster %s", o.Records, o.ClusterID)
		}
		return err
	}
	if info, err := os.Stat(name); err == nil && (!force || !info.Mode().IsRegular()) {
		return fmt.Errorf("%s already exists: choose another name, or use --force to overwrite a regular file", name)
	}
	var o *backupOut
	err := atomicfile.WriteFrom(name, 0o600, func(w io.Writer) (err error) {
		o, err = inv.fetchBackup(ctx, name, w)
		return err
	})
	if err != nil {
		return err
	}
	inv.Err.Note(`The backup's certificate authority, CHAP secrets and passwords are encrypted. Keep their key in a separate place: "ashlar metadata recovery-key FILE" writes it.`)
	return inv.Print(o, o.table)
}

// fetchBackup writes a backup to w.
func (inv *invocation) fetchBackup(ctx context.Context, name string, w io.Writer) (*backupOut, error) {
	// Make a unary call first: unlike a stream, it finds the active metaserver.
	if _, err := inv.Admin.ListGateways(ctx, &metav1.ListGatewaysRequest{}); err != nil {
		return nil, err
	}
	stream, err := inv.Admin.Backup(ctx, &metav1.BackupRequest{})
	if err != nil {
		return nil, err
	}
	var bytes uint64
	for reported := time.Now(); ; {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			err = errors.New("the metaserver sent an incomplete backup: try again")
		}
		if err != nil {
			return nil, err
		}
		if m.GetFile() != nil {
			return newBackupOut(name, bytes, m.GetFile()), nil
		}
		if _, err := w.Write(m.GetData()); err != nil {
			return nil, err
		}
		bytes += uint64(len(m.GetData()))
		if time.Since(reported) > progressEvery {
			reported = time.Now()
			fmt.Fprintf(inv.Err, "%s so far\n", format.Size(bytes))
		}
	}
}

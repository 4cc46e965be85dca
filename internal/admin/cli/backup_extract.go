package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/imagefile"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const extractHelp = `Copy a backup to a raw image, without a cluster.

The command reads the repository itself, and needs only its location and its
key file. BACKUP is VOLUME@ID, VOLUME@latest, or the id of a backup of one
volume. To see the ids, run "ashlar backup list" with the same flags. The
latest backup is the one with the newest data.

FILE is a new sparse file, a block device, or - for stdout. A file is written to
FILE.part and renamed when it is complete. To resume, run the same command
again. All data is authenticated and checked against its block checksums.

The command stops at damaged data. With --zero-lost, it writes zeroes in its
place, continues, and lists the ranges.

`

// extractOut is the result of an extraction in JSON.
type extractOut struct {
	ID           string `json:"id"`
	Volume       string `json:"volume"`
	ClusterID    string `json:"cluster_id"`
	File         string `json:"file"`
	SizeBytes    int64  `json:"size_bytes"`
	DataBytes    int64  `json:"data_bytes"`
	LogicalBlock uint32 `json:"logical_block"`
	// TransferredBytes is what this run downloaded. ResumedBytes is the offset at which it started.
	TransferredBytes int64 `json:"transferred_bytes"`
	ResumedBytes     int64 `json:"resumed_bytes"`
	// Lost is null unless --zero-lost has replaced data.
	Lost *lossOut `json:"lost"`
}

// extractor copies the backup of one volume.
type extractor struct {
	inv            *invocation
	repo           *repository.Repository
	backup         repository.Backup
	force, deleted bool
	zeroLost       bool
	lost           repository.Loss
	out            extractOut
}

func backupExtract() *cobra.Command {
	x := &extractor{}
	a := &accessFlags{}
	cluster := ""
	var asOf int64
	c := newLocalCommand("extract BACKUP FILE", "Copy a backup to a raw image, without a cluster", cobra.ExactArgs(2),
		func(ctx context.Context, inv *invocation, args []string) error {
			if a.url == "" {
				return errors.New("specify the repository with --repository-url and --key-file; to restore to a volume of a cluster, use ashlar backup restore")
			}
			b, key, err := a.open(ctx)
			if err != nil {
				return err
			}
			if x.repo, err = openAsOf(ctx, inv, b, key, asOf); err != nil {
				return err
			}
			all, err := findDirectly(ctx, inv, x.repo, args[0], repositoryQuery{cluster: cluster, deleted: x.deleted})
			if err != nil {
				return err
			}
			if len(all) > 1 {
				return fmt.Errorf("backup %s has %d volumes: extract each of them, starting with %s@%s", all[0].ID, len(all), all[0].Volume, all[0].ID)
			}
			x.inv = inv
			x.backup = all[0]
			return x.run(ctx, args[1])
		})
	c.Long = extractHelp + credentialsHelp
	c.Example = `  ashlar backup extract db@latest db.raw --repository-url /mnt/backups --key-file offsite.key
  ashlar backup extract db@20261227-103000-4f2a9c /dev/sdx --force --key-file offsite.key \
    --repository-url s3://backups/ashlar --endpoint https://s3.example.com --credentials-file s3.ini`
	a.add(c)
	a.addURL(c)
	c.Flags().StringVar(&cluster, "cluster", "", "`ID` of the cluster that wrote the backup, or its first digits, if several match")
	c.Flags().BoolVar(&x.force, "force", false, "overwrite the file or block device, and start over if FILE.part cannot be resumed")
	c.Flags().BoolVar(&x.deleted, "deleted", false, "select a deleted backup whose objects are still in the repository")
	addAsOfFlag(c, &asOf)
	c.Flags().BoolVar(&x.zeroLost, "zero-lost", false, zeroLostUsage)
	markLongRunning(c)
	return c
}

func (x *extractor) run(ctx context.Context, file string) (err error) {
	b := &x.backup
	x.out = extractOut{ID: b.ID, Volume: b.Volume, ClusterID: b.Cluster, File: file, SizeBytes: b.Size, DataBytes: b.DataBytes, LogicalBlock: b.LogicalBlock}
	x.inv.Err.Note("Extracting %s@%s, taken %s.", b.Volume, b.ID, localMinute(b.Taken.UnixMilli()))
	switch info, _ := os.Stat(file); {
	case file == "-":
		err = x.toStream(ctx)
		x.inv.Out = x.inv.Err
	case isBlockDevice(file):
		err = x.inv.overwriteDevice(ctx, file, b.Size, b.LogicalBlock, x.force, x.copy)
	case info != nil && !info.IsDir() && !info.Mode().IsRegular():
		return fmt.Errorf("%s is neither a file nor a block device: extract to - and redirect the output there", file)
	default:
		err = x.toFile(ctx)
	}
	if err != nil {
		return err
	}
	x.out.Lost = extractedLoss(b.Volume, x.lost)
	if x.out.Lost != nil {
		x.inv.noteLosses(*x.out.Lost)
	}
	return x.inv.Print(x.out, func(w io.Writer) {
		writeRow(w, fmt.Sprintf("backup %s@%s extracted: %s with %s of data, in blocks of %d bytes",
			b.Volume, b.ID, format.Size(uint64(b.Size)), format.Size(uint64(b.DataBytes)), b.LogicalBlock))
	})
}

func (x *extractor) copy(ctx context.Context, to exportSink) error {
	var p repository.Progress
	err := showProgress(ctx, x.inv, &p, x.backup.DataBytes, func(ctx context.Context) error {
		spec := repository.ReadSpec{Backup: x.backup.Ref, Deleted: x.deleted, From: x.out.ResumedBytes}
		spec.Lost = func(l repository.Loss) error { return x.lose(to, l) }
		return x.repo.Read(ctx, spec, &p, func(offset int64, data []byte) error { return to.put(offset, data, nil) })
	})
	x.out.TransferredBytes = p.Transferred.Load()
	if err != nil {
		return err
	}
	return to.end()
}

func (x *extractor) toStream(ctx context.Context) error {
	if isTerminal(x.inv.Out) {
		return errors.New("standard output is a terminal: extract to a file or a pipe")
	}
	return x.copy(ctx, &streamSink{w: x.inv.Out, size: x.backup.Size})
}

func (x *extractor) toFile(ctx context.Context) error {
	if err := imagefile.CheckRawName(x.out.File); err != nil {
		return err
	}
	b := &x.backup
	source := &metav1.Snapshot{Volume: b.Volume, Size: uint64(b.Size), Serial: x.repo.ID() + "/" + b.Cluster + "/" + b.Family + "/" + b.ID}
	f, err := openPartFile(ctx, x.out.File, source, x.force)
	if err != nil {
		return err
	}
	defer f.close()
	x.out.ResumedBytes = f.mark.Done
	if f.mark.Done > 0 {
		x.inv.Err.Note("%s is intact: resuming after the first %s", f.name, format.Size(uint64(f.mark.Done)))
	}
	switch err = x.copy(ctx, f); {
	case err == nil:
	case f.mark.Done == 0:
		f.discard()
	case f.save() == nil:
		x.inv.Err.Note("%s contains the first %s: to resume, extract %s@%s to the same file again", f.name, format.Size(uint64(f.mark.Done)), b.Volume, b.ID)
	}
	return err
}

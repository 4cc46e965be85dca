package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// backupNameHelp explains the argument BACKUP.
const backupNameHelp = `BACKUP is an id from "ashlar backup list" for all volumes of the backup, or
VOLUME@ID or VOLUME@latest for one volume. The latest backup is the one with
the newest data. If several clusters have backups of the volume, as after a
failover or a drill, the command lists them: choose one with --cluster.`

func backupCommand() *cobra.Command {
	c := newGroup("backup", "Back up volumes to a repository, and restore them",
		backupCreate(), backupList(), backupShow(), backupVerify(), backupRestore(), backupExtract(), backupDelete(),
		backupOrphans(), backupExtractMetadata(), backupJobs(), backupWaitCommand(), backupCancel())
	c.Long = c.Short + `.

Backups are incremental, compressed and encrypted. Add a repository first, with
"ashlar repository add". For regular backups with retention, see "ashlar volume
snapshot schedule". To back up only the metadata, see "ashlar metadata backup".`
	return c
}

// addSelectorFlags adds the flags that select among backups with the same name.
func addSelectorFlags(c *cobra.Command, b *metav1.BackupSelector) {
	c.Flags().StringVar(&b.Repository, "repository", "", "`NAME` of the repository, if several have the backup")
	c.Flags().StringVar(&b.Cluster, "cluster", "", "`ID` of the cluster that wrote the backup, or its first digits, if several match")
}

// selectBackup completes a selector with the argument BACKUP.
func selectBackup(b *metav1.BackupSelector, arg string) (err error) {
	b.Volume, b.Id, err = adminapi.ParseBackupName(arg)
	return err
}

func backupCreate() *cobra.Command {
	q := &metav1.CreateBackupRequest{}
	wait := false
	c := newCommand("create VOLUME[,VOLUME...]", "Back up one or more volumes", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			volumes, snapshot, named := strings.Cut(args[0], "@")
			if named {
				return fmt.Errorf("specify the snapshot with --snapshot: ashlar backup create %s --snapshot %s", volumes, snapshot)
			}
			if q.Volumes, err = parseVolumes(volumes); err != nil {
				return err
			}
			j, err := callWithTimeout(ctx, inv, inv.Admin.CreateBackup, q)
			if err != nil {
				return inv.explainUnstarted(err)
			}
			return inv.followJob(ctx, j, wait)
		})
	c.Long = c.Short + `.

The command takes a snapshot and copies it to the repository in the background,
while I/O continues. Several volumes are backed up at the same instant, as a
crash-consistent group. Only the changes since the last backup are uploaded, but
each backup can be restored and deleted on its own.`
	c.Example = "  ashlar backup create vm-1 --wait\n  ashlar backup create db,db-log --repository offsite"
	c.Flags().StringVar(&q.Repository, "repository", "", "`NAME` of the repository, if the cluster has several")
	c.Flags().StringVar(&q.Snapshot, "snapshot", "", "back up the existing snapshot `NAME` instead of a new one")
	c.Flags().BoolVar(&q.Full, "full", false, "upload all data again, and share none with earlier backups")
	addWaitFlag(c, &wait)
	return c
}

func backupVerify() *cobra.Command {
	q := &metav1.VerifyBackupRequest{Backup: &metav1.BackupSelector{}}
	wait := false
	c := newCommand("verify BACKUP", "Check that a backup is complete and undamaged", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if err := selectBackup(q.GetBackup(), args[0]); err != nil {
				return err
			}
			j, err := callWithTimeout(ctx, inv, inv.Admin.VerifyBackup, q)
			if err != nil {
				return inv.explainUnstarted(err)
			}
			if err = inv.followJob(ctx, j, wait); err == nil && wait && !q.GetData() {
				inv.Err.Note("The data itself was not read. To check it too, add --data.")
			}
			return err
		})
	c.Long = c.Short + ".\n\n" + backupNameHelp + `

By default, the backup's indexes are checked, and that all objects they refer to
exist. With --data, all data is downloaded and checked too. "ashlar backup show"
has the result, and with --wait damage gives a non-zero exit status.`
	c.Example = "  ashlar backup verify db@latest --wait\n  ashlar backup verify 20261227-103000-4f2a9c --data --wait"
	c.Flags().BoolVar(&q.Data, "data", false, "also download and check all data")
	addSelectorFlags(c, q.GetBackup())
	addWaitFlag(c, &wait)
	return verifyWithoutCluster(c)
}

func backupRestore() *cobra.Command {
	q := &metav1.RestoreBackupRequest{Backup: &metav1.BackupSelector{}}
	to := ""
	wait := false
	var live liveFlags
	c := newCommand("restore BACKUP", "Restore a backup to new or existing volumes", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			if err := selectBackup(q.GetBackup(), args[0]); err != nil {
				return err
			}
			if err := live.check(inv, q); err != nil {
				return err
			}
			if to != "" && q.GetSuffix() != "" {
				return errors.New("--to and --suffix both name the new volumes: specify only one")
			}
			if to != "" {
				if q.Names, err = parseVolumes(to); err != nil {
					return fmt.Errorf("--to: %w", err)
				}
			}
			if err := inv.pinBackup(ctx, q); err != nil {
				return err
			}
			if live.wanted() {
				return inv.restoreLive(ctx, q, live, wait)
			}
			j, err := callWithTimeout(ctx, inv, inv.Admin.RestoreBackup, q)
			if err != nil {
				return inv.explainUnstarted(err)
			}
			if q.GetKeepIdentity() {
				inv.noteSettings(j.GetSettings())
			}
			if err = inv.followJob(ctx, j, wait); err == nil && wait {
				inv.Err.Note("No host has access yet: see ashlar volume bind --help.")
			}
			return err
		})
	c.Long = c.Short + ".\n\n" + backupNameHelp + `

Only --into changes an existing volume. Without --to or --suffix, the new
volumes get the names that they have in the backup. They cannot be mapped until
the restore has finished, unless it is live.

If the backup of a volume is damaged, the job lists the lost ranges, deletes
that volume and fails. The other volumes of a group are kept. With --zero-lost,
the volume is kept too, with zeroes in those ranges.

With --live, hosts can use the volumes immediately. A block that they read is
fetched first, and the rest is filled in the background: see "ashlar volume
fill". Damage is then found only after hosts may have written.

--into is a live restore in place, like "ashlar volume rollback". The volume
keeps its identity and its LUNs, and its current content is saved as a snapshot.
Its hosts must have logged out.`
	c.Example = "  ashlar backup restore vm-1@latest --to vm-1-restored --wait\n  ashlar backup restore 20261227-103000-4f2a9c --suffix -restored\n" +
		"  ashlar backup restore db@latest --to db2 --live\n  ashlar backup restore db@latest --into db"
	live.add(c)
	c.Flags().Var(ListFlag(&to), "to", "`NAME[,NAME...]` of the new volumes, in the order of ashlar backup show")
	c.Flags().StringVar(&q.Suffix, "suffix", "", "append `TEXT` to the names in the backup")
	c.Flags().StringVar(&q.Pool, "pool", "", "`NAME` of the chunkserver pool (default: the pool in the backup if it exists, or \"default\")")
	c.Flags().BoolVar(&q.KeepIdentity, "keep-identity", false, "reuse the NAA identifiers and serial numbers, and restore labels, limits and schedules; the originals must be gone")
	addAsOfFlag(c, &q.AsOfUnixMs)
	c.Flags().BoolVar(&q.ZeroLost, "zero-lost", false, zeroLostUsage)
	addSelectorFlags(c, q.GetBackup())
	addWaitFlag(c, &wait)
	return c
}

func backupDelete() *cobra.Command {
	b := &metav1.BackupSelector{}
	wait := false
	c := newCommand("delete BACKUP", "Permanently delete a backup", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			if err := selectBackup(b, args[0]); err != nil {
				return err
			}
			exact, what, err := inv.backupToDelete(ctx, b)
			if err != nil {
				return err
			}
			if err := inv.confirm(harm{Effects: []string{"this permanently deletes " + what + "."}, Answer: exact.GetId()}); err != nil {
				return err
			}
			j, err := callWithTimeout(ctx, inv, inv.Admin.DeleteBackup, &metav1.DeleteBackupRequest{Backup: exact})
			if err != nil {
				return err
			}
			inv.Err.Note("Deleted %s. A prune frees the space that no other backup needs.", what)
			return inv.followJob(ctx, j, wait)
		})
	c.Long = c.Short + `.

BACKUP is an id from "ashlar backup list", VOLUME@ID or VOLUME@latest. A backup
of several volumes is deleted as a whole, by its id. Other backups stay
complete: only the data that none of them needs is removed from the repository.

The command asks for confirmation. Without a terminal, it needs --yes.`
	c.Example = "  ashlar backup delete 20261227-103000-4f2a9c"
	addYesFlag(c)
	addSelectorFlags(c, b)
	addWaitFlag(c, &wait)
	return c
}

// backupToDelete returns a selector that means the same backup even if there is a newer one by the time of the deletion,
// and a description of that backup.
func (inv *invocation) backupToDelete(ctx context.Context, b *metav1.BackupSelector) (exact *metav1.BackupSelector, what string, err error) {
	r, err := callWithTimeout(ctx, inv, inv.Admin.ShowBackup, &metav1.ShowBackupRequest{Backup: b})
	switch {
	case status.Code(err) == codes.FailedPrecondition && b.GetVolume() == "": // an incomplete group can be deleted, but not shown
		return b, "backup " + b.GetId(), nil
	case err != nil:
		return nil, "", err
	case len(r.GetBackups()) == 0:
		return nil, "", errors.New("there is no such backup: see ashlar backup list")
	}
	found := r.GetBackups()[0]
	exact = &metav1.BackupSelector{Repository: found.GetRepository(), Id: found.GetRef().GetId(), Cluster: found.GetRef().GetCluster()}
	what = fmt.Sprintf("backup %s of %s", exact.GetId(), strings.Join(groupOf(found), ","))
	if b.GetVolume() != "" && len(groupOf(found)) > 1 {
		return nil, "", fmt.Errorf("%s is a group, which can only be deleted as a whole: ashlar backup delete %s", what, exact.GetId())
	}
	return exact, fmt.Sprintf("%s, taken %s, from repository %s", what, localMinute(found.GetTakenUnixMs()), exact.GetRepository()), nil
}

// groupOf returns the names of all volumes that were backed up together with b, including its own.
func groupOf(b *metav1.VolumeBackup) []string {
	if len(b.GetGroup()) == 0 {
		return []string{b.GetVolume()}
	}
	return collect(b.GetGroup(), (*metav1.GroupMember).GetVolume)
}

package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// standbyOut is a standby in JSON.
type standbyOut struct {
	Volumes       []string `json:"volumes"`
	State         string   `json:"state"`
	Repository    string   `json:"repository"`
	Cluster       string   `json:"cluster"`
	Applied       string   `json:"applied"`
	AppliedUnixMs int64    `json:"applied_unix_ms"`
	Newest        string   `json:"newest"`
	CheckedUnixMs int64    `json:"checked_unix_ms"`
	Job           uint64   `json:"job"`
	DoneBytes     uint64   `json:"done_bytes"`
	TotalBytes    uint64   `json:"total_bytes"`
	Kept          []string `json:"kept"`
	Clones        []string `json:"clones"`
	SnapshotBytes uint64   `json:"snapshot_bytes"`
	Error         string   `json:"error"`
	// IntervalSeconds is 0 if the backups have no interval.
	IntervalSeconds uint32 `json:"interval_seconds"`
	Overdue         bool   `json:"overdue"`
}

var newStandbyOut = converter[*metav1.Standby, standbyOut]()

// standbyCopyOut is the result of a test or a promotion in JSON.
type standbyCopyOut struct {
	Volumes     []string `json:"volumes"`
	Backup      string   `json:"backup"`
	TakenUnixMs int64    `json:"taken_unix_ms"`
}

// content describes the data in the volumes.
func (o standbyCopyOut) content() string {
	switch {
	case o.TakenUnixMs == 0:
		return "the data of the standby"
	case o.Backup == "":
		return "this cluster's data from before the failback"
	}
	return fmt.Sprintf("backup %s, taken %s", o.Backup, format.Age(o.TakenUnixMs))
}

func standbyCommand() *cobra.Command {
	return newGroup("standby", "Keep copies of another cluster's volumes ready to take over",
		standbyCreate(), standbyList(), standbyTest(), standbyPromote(), standbyDelete())
}

func standbyCreate() *cobra.Command {
	q := &metav1.CreateStandbyRequest{}
	volumes := ""
	wait := false
	c := newCommand("create", "Make volumes follow another cluster's backups", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) (err error) {
		if volumes != "" {
			if q.Volumes, err = parseVolumes(volumes); err != nil {
				return fmt.Errorf("--volumes: %w", err)
			}
		}
		b, err := callWithTimeout(ctx, inv, inv.Admin.CreateStandby, q)
		if err != nil {
			return inv.explainStandbyTimeout(err)
		}
		line := fmt.Sprintf("standby %s follows cluster %s in repository %s", standbyName(b), b.GetCluster(), b.GetRepository())
		if wait {
			inv.Err.Note("Created standby %s, which follows cluster %s in repository %s.", standbyName(b), b.GetCluster(), b.GetRepository())
			if b, err = inv.awaitStandby(ctx, b.GetVolumes()[0], b); err != nil {
				return err
			}
			line = fmt.Sprintf("standby %s has applied backup %s, taken %s", standbyName(b), b.GetApplied(), format.Age(b.GetAppliedUnixMs()))
		}
		if err := inv.Print(newStandbyOut(b), func(w io.Writer) { writeRow(w, line) }); err != nil {
			return err
		}
		inv.noteStandby(b)
		if !wait {
			inv.Err.Note("To see its progress: ashlar standby list")
		}
		return nil
	})
	c.Long = c.Short + `.

The volumes are created with the names and identities that they have in the
backups. Each new backup of all of them is applied as a difference. Hosts cannot
use them until "ashlar standby promote".

If this cluster already has volumes with these identities, the command starts a
failback: they become standby volumes, and only the changes are transferred.
Hosts must be logged out. Mappings are kept, and work again after the promotion.
If both clusters have written, the command changes nothing and prints your choices.

Run it again with other volumes to change the group that a standby follows, or
with --cluster to follow another cluster.`
	c.Example = "  ashlar standby create --repository offsite --volumes db,db-log --wait"
	c.Flags().Var(ListFlag(&volumes), "volumes", "`NAME[,NAME...]` of the volumes in the backups (default: all, if they are one group)")
	c.Flags().StringVar(&q.Repository, "repository", "", "`NAME` of the repository (default: the only one)")
	c.Flags().StringVar(&q.Cluster, "cluster", "", "`ID` of the cluster to follow, or its first digits (default: the only other one with backups of the volumes)")
	c.Flags().StringVar(&q.Pool, "pool", "", "`NAME` of the chunkserver pool (default: the pool in the backup if it exists, or \"default\")")
	c.Flags().BoolVar(&q.ReplaceLocal, "replace-local", false, "fail back although the local volumes have writes of their own; a snapshot keeps them")
	addWaitFlag(c, &wait)
	c.Flags().Lookup("wait").Usage = "wait until the newest backup has been applied, and show progress; Ctrl-C does not stop the standby"
	return c
}

func standbyName(b *metav1.Standby) string { return strings.Join(b.GetVolumes(), ",") }

// explainStandbyTimeout notes that a call may have taken effect although it timed out or was interrupted. It returns err.
func (inv *invocation) explainStandbyTimeout(err error) error {
	if adminapi.OutcomeUnknown(err) {
		inv.Err.Note("If the command has taken effect, it continues in the background: see ashlar standby list")
	}
	return err
}

// noteOverdue warns if the data of a standby is older than it should be.
func (inv *invocation) noteOverdue(b *metav1.Standby) {
	if b.GetOverdue() {
		inv.Err.Note("The data of %s was taken %s, although the other cluster should back it up every %s.",
			standbyName(b), format.Age(b.GetAppliedUnixMs()), format.Seconds(uint64(b.GetIntervalSeconds())))
	}
}

// noteStandby prints what uses space beside a standby.
func (inv *invocation) noteStandby(b *metav1.Standby) {
	inv.noteKept(b)
	if clones := b.GetClones(); len(clones) > 0 {
		inv.Err.Note("Standby %s has test clones, which keep its old data (now %s per replica): %s.\nDelete them when you are done (ashlar volume delete NAME --now), or purge them from the trash.",
			standbyName(b), format.Size(b.GetSnapshotBytes()), strings.Join(clones, ", "))
	}
}

func (inv *invocation) noteKept(b *metav1.Standby) {
	if kept := b.GetKept(); len(kept) > 0 {
		inv.Err.Note("Writes that the other cluster may lack are kept in %s.\nTo read them: ashlar volume clone %s NEW", strings.Join(kept, ", "), kept[0])
	}
}

func standbyList() *cobra.Command {
	c := newCommand("list", "List the standbys, and how far behind they are", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListStandbys(ctx, &metav1.ListStandbysRequest{})
		if err != nil {
			return err
		}
		err = inv.Print(orEmpty(collect(r.GetStandbys(), newStandbyOut)), func(w io.Writer) {
			writeRow(w, "VOLUMES", "STATE", "REPOSITORY", "CLUSTER", "APPLIED", "TAKEN", "CHECKED", "APPLYING")
			for _, b := range r.GetStandbys() {
				writeRow(w, standbyName(b), b.GetState(), b.GetRepository(), b.GetCluster()[:min(len(b.GetCluster()), 8)], format.OrDash(b.GetApplied()),
					format.Age(b.GetAppliedUnixMs()), format.Age(b.GetCheckedUnixMs()), format.OrDash(standbyProgress(b)))
			}
		})
		for _, b := range r.GetStandbys() {
			if b.GetError() != "" {
				inv.Err.Note("Standby %s: %s", standbyName(b), b.GetError())
			}
			inv.noteOverdue(b)
			inv.noteStandby(b)
		}
		return err
	})
	c.Long = c.Short + `.

APPLIED is the backup that a promotion would give you, and TAKEN its age: writes
after that time would be lost. CHECKED is when the repository was last polled.

STATE is preparing (a failback is saving the local data), syncing (no backup has
been applied yet), following or promoting.`
	c.Example = "  ashlar standby list"
	return c
}

// standbyProgress describes the job of a standby. It returns "" if there is none.
func standbyProgress(b *metav1.Standby) string {
	switch {
	case b.GetJob() == 0:
		return ""
	case b.GetTotal() == 0:
		return fmt.Sprintf("job %d", b.GetJob())
	}
	return fmt.Sprintf("job %d, %s of %s", b.GetJob(), format.Size(b.GetDone()), format.Size(b.GetTotal()))
}

func standbyTest() *cobra.Command {
	q := &metav1.TestStandbyRequest{}
	c := newCommand("test VOLUME[,VOLUME...]", "Create writable clones of standby volumes", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			if q.Volumes, err = parseVolumes(args[0]); err != nil {
				return err
			}
			r, err := inv.Admin.TestStandby(ctx, q)
			if err != nil {
				return err
			}
			out := standbyCopyOut{r.GetVolumes(), r.GetBackup(), r.GetTakenUnixMs()}
			err = inv.Print(out, func(w io.Writer) {
				writeRow(w, fmt.Sprintf("created %s, with %s", strings.Join(out.Volumes, ","), out.content()))
			})
			inv.Err.Note("To give a host access: ashlar volume bind --help\nThe clones keep old data while the standby continues. When you are done:")
			for _, name := range out.Volumes {
				inv.Err.Note("  ashlar volume delete %s --now", name)
			}
			return err
		})
	c.Long = c.Short + `.

The clones have the last backup that the standby has applied, and identities of
their own. Use them to rehearse a recovery. The standby continues meanwhile.`
	c.Example = "  ashlar standby test db,db-log --suffix -drill"
	c.Flags().StringVar(&q.Suffix, "suffix", "-test", "append `TEXT` to the names of the volumes to name the clones")
	setDefaultTimeout(c, workTimeout)
	return c
}

func standbyPromote() *cobra.Command {
	wait := false
	c := newCommand("promote VOLUME[,VOLUME...]", "Turn standby volumes into ordinary volumes", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			volumes, err := parseVolumes(args[0])
			if err != nil {
				return err
			}
			before, err := inv.findStandby(ctx, volumes[0])
			if err == nil && wait && before != nil && len(volumes) == len(before.GetVolumes()) { // otherwise the call explains the mistake
				before, err = inv.awaitStandby(ctx, volumes[0], nil)
				if err != nil {
					inv.Err.Note("Nothing was promoted.")
				}
			}
			if err != nil {
				return err
			}
			r, err := callWithTimeout(ctx, inv, inv.Admin.PromoteStandby, &metav1.PromoteStandbyRequest{Volumes: volumes})
			if err != nil {
				return inv.explainStandbyTimeout(err)
			}
			out := standbyCopyOut{r.GetVolumes(), r.GetBackup(), r.GetTakenUnixMs()}
			err = inv.Print(out, func(w io.Writer) {
				writeRow(w, fmt.Sprintf("promoted %s, with %s", strings.Join(out.Volumes, ","), out.content()))
			})
			inv.notePromotion(before, volumes, r)
			return err
		})
	c.Long = c.Short + `.

Specify all volumes of the standby. They get the last backup that all of them
have. That takes seconds, also while a newer backup is being applied, and needs
neither the repository nor a worker. The standby ends.

The other cluster is not notified: make sure that hosts no longer use the volumes
there. For a planned switchover, stop the hosts, make a last backup there, and
promote with --wait. That fails if the standby cannot follow, or if a newer volume
has the name of one of its volumes there, for example after a restore.`
	c.Example = "  ashlar standby promote db,db-log\n  ashlar standby promote db,db-log --wait"
	addWaitFlag(c, &wait)
	c.Flags().Lookup("wait").Usage = "first wait until the newest backup in the repository has been applied"
	setDefaultTimeout(c, workTimeout)
	return c
}

// notePromotion prints the next steps after the promotion of a standby.
func (inv *invocation) notePromotion(before *metav1.Standby, asked []string, r *metav1.PromoteStandbyReply) {
	names := strings.Join(r.GetVolumes(), ",")
	repository := before.GetRepository()
	if dropped := slices.DeleteFunc(asked, func(name string) bool { return slices.Contains(r.GetVolumes(), name) }); len(dropped) > 0 {
		inv.Err.Note("Deleted %s, which joined the group after that backup.", strings.Join(dropped, ","))
	}
	if before.GetNewest() > r.GetBackup() || before.GetApplied() == r.GetBackup() && adminapi.StandbyBehind(before) {
		inv.Err.Note("The newer backup %s had not been applied. To get its data: ashlar backup restore %[1]s --repository %s --suffix -newer", before.GetNewest(), repository)
	}
	inv.noteOverdue(before)
	inv.noteKept(before)
	inv.Err.Note("Next steps:\n  1. Make sure that no host uses these volumes in the other cluster.")
	if len(r.GetUnmapped()) > 0 {
		inv.Err.Note("  2. Recreate their targets, access lists and schedules: ashlar cluster recover --repository %s --cluster %s --no-restore --apply --wait", repository, before.GetCluster())
	} else {
		inv.Err.Note("  2. Their mappings work again: let the hosts log in.")
	}
	inv.Err.Note("  3. Back them up from here. A failback needs that: ashlar backup create %s --repository %s", names, repository)
	inv.Err.Note("     Check that they have a schedule with --backup: ashlar volume snapshot schedule --help")
}

// deletedStandbyOut is the result of deleting a standby in JSON.
type deletedStandbyOut struct {
	Volumes []string `json:"volumes"`
}

func standbyDelete() *cobra.Command {
	q := &metav1.DeleteStandbyRequest{}
	c := newCommand("delete VOLUME[,VOLUME...]", "End a standby, and permanently delete its volumes", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) (err error) {
			if q.Volumes, err = parseVolumes(args[0]); err != nil {
				return err
			}
			b, err := inv.findStandby(ctx, q.GetVolumes()[0])
			if err == nil && len(b.GetVolumes()) == len(q.GetVolumes()) { // otherwise the call explains the mistake
				effect := fmt.Sprintf("this permanently deletes the standby volumes %s. Their backups stay in repository %s.", args[0], b.GetRepository())
				err = inv.confirm(harm{Effects: []string{effect}, Answer: args[0]})
			}
			if err != nil {
				return err
			}
			if _, err := callWithTimeout(ctx, inv, inv.Admin.DeleteStandby, q); err != nil {
				return err
			}
			return inv.Print(deletedStandbyOut{q.GetVolumes()}, func(w io.Writer) { writeRow(w, "deleted standby "+args[0]) })
		})
	c.Long = c.Short + `.

Specify all volumes of the standby. They do not go to the trash. The backups and
test clones are not affected. To keep the volumes, promote the standby instead.

The command asks for confirmation. Without a terminal, it needs --yes.`
	c.Example = "  ashlar standby delete db,db-log"
	addYesFlag(c)
	c.Flags().BoolVar(&q.WithSnapshots, "with-snapshots", false, "also delete the snapshots from before a failback or a salvage")
	markLongRunning(c)
	return c
}

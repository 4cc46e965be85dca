package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const recoverHelp = `.

Run it on a new cluster, after "ashlar repository add" with the lost cluster's
repository and key. It restores the latest backup of every volume with its
identity (NAA), and recreates the targets, access lists with their CHAP secrets,
LUNs, I/O limits and schedules. Volumes that had been deleted are left out.

Without --apply it only prints the plan. It overwrites nothing, so you can run
it again to continue. Each volume is mapped when its restore is complete, even
if the command has exited.

A volume that exists with the same identity is not restored, but gets its LUNs,
limit and schedule, which replaces a default schedule. That completes a standby
site after a promotion; add --no-restore there to leave out all other volumes.

If the disks of the cluster still have their data, run "ashlar recover" instead.`

// recoveryOut is the plan or the result of a recovery in JSON.
type recoveryOut struct {
	Repository      string            `json:"repository"`
	ClusterID       string            `json:"cluster_id"`
	DescribedUnixMs int64             `json:"described_unix_ms"`
	AsOfUnixMs      int64             `json:"as_of_unix_ms,omitempty"`
	Applied         bool              `json:"applied"`
	Steps           []recoveryStepOut `json:"steps"`
	Notes           []string          `json:"notes"`
	Jobs            []uint64          `json:"jobs"`
	// Errors has the restores and later steps that failed while the command waited.
	Errors []string `json:"errors"`
	// Lost has the volumes with damaged backups that the command has waited for.
	Lost []lossOut `json:"lost"`
}

type recoveryStepOut struct {
	Kind        string `json:"kind"`
	Subject     string `json:"subject"`
	Action      string `json:"action"`
	Detail      string `json:"detail"`
	Backup      string `json:"backup"`
	TakenUnixMs int64  `json:"taken_unix_ms"`
	SizeBytes   uint64 `json:"size_bytes"`
}

func newRecoveryOut(r *metav1.RecoverClusterReply, applied bool) *recoveryOut {
	o := &recoveryOut{
		Repository: r.GetRepository(), ClusterID: r.GetCluster(), DescribedUnixMs: r.GetDescribedUnixMs(), Applied: applied,
		Steps: []recoveryStepOut{}, Notes: orEmpty(r.GetNotes()), Jobs: orEmpty(r.GetJobs()), Errors: []string{}, AsOfUnixMs: r.GetAsOfUnixMs(),
		Lost: []lossOut{},
	}
	for _, s := range r.GetSteps() {
		o.Steps = append(o.Steps, recoveryStepOut{s.GetKind(), s.GetSubject(), s.GetAction(), s.GetDetail(), s.GetBackup(), s.GetTakenUnixMs(), s.GetSize()})
	}
	return o
}

func (o *recoveryOut) count(action string) (n int) {
	for _, s := range o.Steps {
		if s.Action == action {
			n++
		}
	}
	return n
}

func (o *recoveryOut) table(w io.Writer) {
	writeRow(w, "KIND", "NAME", "ACTION", "DETAIL")
	for _, s := range o.Steps {
		action, detail := s.Action, s.Detail
		if s.Kind == "volume" && action == "create" {
			action = "restore"
			detail = fmt.Sprintf("%s from backup %s, taken %s", format.Size(s.SizeBytes), s.Backup, localMinute(s.TakenUnixMs))
		}
		writeRow(w, s.Kind, s.Subject, action, format.OrDash(detail))
	}
}

func clusterRecover() *cobra.Command {
	q := &metav1.RecoverClusterRequest{}
	apply := false
	wait := false
	c := newCommand("recover", "Recreate a lost cluster from its backups", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		switch {
		case wait && !apply:
			return errors.New("--wait requires --apply")
		case q.GetNoRestore() && (q.GetDeleted() || q.GetPool() != ""):
			return errors.New("--deleted and --pool concern restored volumes, so they cannot be combined with --no-restore")
		}
		q.DryRun = !apply
		return inv.recoverCluster(ctx, q, wait)
	})
	c.Long = c.Short + recoverHelp
	c.Example = `  ashlar cluster recover
  ashlar cluster recover --apply --wait
  ashlar cluster recover --no-restore --apply --wait
  ashlar cluster recover --as-of "2026-12-27 10:30"`
	f := c.Flags()
	f.StringVar(&q.Repository, "repository", "", "`NAME` of the repository, if the cluster has several")
	f.StringVar(&q.Cluster, "cluster", "", "`ID` of the lost cluster, or its first digits, if the repository has several")
	f.StringVar(&q.Pool, "pool", "", "`NAME` of the pool for all volumes (default: each one's former pool if it exists, or \"default\")")
	f.BoolVar(&q.NoRestore, "no-restore", false, "restore no volumes: only set up those that exist, such as promoted standby volumes")
	f.BoolVar(&q.Deleted, "deleted", false, "also restore the volumes that had been deleted")
	f.BoolVar(&q.ZeroLost, "zero-lost", false, zeroLostUsage)
	f.BoolVar(&apply, "apply", false, "carry out the plan")
	addAsOfFlag(c, &q.AsOfUnixMs)
	addWaitFlag(c, &wait)
	setDefaultTimeout(c, repositoryTimeout)
	return c
}

func (inv *invocation) recoverCluster(ctx context.Context, q *metav1.RecoverClusterRequest, wait bool) error {
	r, err := callWithTimeout(ctx, inv, inv.Admin.RecoverCluster, q)
	if err != nil {
		if !q.GetDryRun() && adminapi.OutcomeUnknown(err) {
			inv.Err.Note("The recovery may have started. To continue it, run the same command again.")
		}
		return err
	}
	inv.noteAsOf(q.GetAsOfUnixMs(), nil)
	o := newRecoveryOut(r, !q.GetDryRun())
	if o.DescribedUnixMs != 0 {
		inv.Err.Note("Cluster %s in repository %s, with the configuration of %s.", o.ClusterID, o.Repository, localMinute(o.DescribedUnixMs))
	}
	for _, text := range o.Notes {
		inv.Err.Note("%s", text)
	}
	if wait {
		if o.Errors, err = inv.awaitRecovery(ctx, o); err != nil {
			return err
		}
	}
	if err := inv.Print(o, o.table); err != nil {
		return err
	}
	return inv.concludeRecovery(o, wait)
}

// concludeRecovery says what is left to do. It returns an error if a part of an applied plan has failed.
func (inv *invocation) concludeRecovery(o *recoveryOut, waited bool) error {
	failed := o.count("fail") + len(o.Errors)
	switch {
	case o.Applied && len(o.Jobs) > 0 && !waited:
		inv.Err.Note("Each volume is mapped when its restore is complete. To follow the restores, add --wait or run ashlar backup jobs.")
	case o.count("create")+failed+len(o.Jobs) == 0:
		inv.Err.Note("There is nothing left to recover.")
	case !o.Applied:
		inv.Err.Note("This is only the plan. Make sure that the lost cluster stays off, and add --apply to carry it out.")
	case failed == 0:
		inv.Err.Note("Point the hosts at the new gateways (ashlar gateway list).")
	}
	if o.Applied && failed > 0 {
		return errors.New("the recovery is incomplete: fix what has failed, and run the same command again")
	}
	return nil
}

// awaitRecovery waits for the restores, and for the LUNs and schedules that follow them. It adds their losses to o, and
// returns what has failed.
func (inv *invocation) awaitRecovery(ctx context.Context, o *recoveryOut) ([]string, error) {
	jobs := o.Jobs
	failures := []string{}
	recovery := work{Name: "the recovery", Resume: inv.sameCommand()}
	for i, id := range jobs {
		var j *metav1.Job
		var meter rateMeter
		err := inv.follow(ctx, recovery, func(ctx context.Context) (progress, error) {
			now, err := inv.Admin.ShowJob(ctx, &metav1.ShowJobRequest{Id: id})
			if err != nil {
				return progress{}, err
			}
			if j == nil {
				inv.Err.Note("Job %d (%d of %d): %s", id, i+1, len(jobs), jobTitle(now))
			}
			j = now
			return jobProgress(j, &meter), nil
		})
		if j == nil && status.Code(err) == codes.NotFound { // it ended long ago, while the command waited for others
			continue
		}
		if err != nil {
			return nil, err
		}
		lost := collect(j.GetLost(), newLossOut)
		inv.noteLosses(lost...)
		o.Lost = append(o.Lost, lost...)
		if failure := jobFailure(j); failure != nil {
			inv.Err.Note("%v", failure)
			failures = append(failures, failure.Error())
		}
	}
	var r *metav1.RecoverClusterReply
	err := inv.follow(ctx, recovery, func(ctx context.Context) (_ progress, err error) {
		r, err = inv.Admin.RecoverCluster(ctx, &metav1.RecoverClusterRequest{ProgressOnly: true})
		return progress{Text: fmt.Sprintf("Waiting for the LUNs and schedules: %d left.", r.GetPending()), Done: r.GetPending() == 0}, err
	})
	if err != nil {
		return nil, err
	}
	for _, text := range r.GetErrors() {
		inv.Err.Note("%s", text)
	}
	return append(failures, r.GetErrors()...), nil
}

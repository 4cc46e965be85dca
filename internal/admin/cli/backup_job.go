package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// rateWindow is the period over which the rate of a job is averaged. Workers report only every few seconds.
const rateWindow = 20 * time.Second

// jobOut is a job in JSON.
type jobOut struct {
	ID               uint64   `json:"id"`
	Kind             string   `json:"kind"`
	State            string   `json:"state"`
	Repository       string   `json:"repository"`
	Volumes          []string `json:"volumes"`
	Backup           string   `json:"backup"`
	DoneBytes        uint64   `json:"done_bytes"`
	TotalBytes       uint64   `json:"total_bytes"`
	TransferredBytes uint64   `json:"transferred_bytes"`
	DeletedObjects   uint64   `json:"deleted_objects"`
	DeletedBytes     uint64   `json:"deleted_bytes"`
	StartedUnixMs    int64    `json:"started_unix_ms"`
	EndedUnixMs      int64    `json:"ended_unix_ms"`
	Workers          []string `json:"workers"`
	Error            string   `json:"error"`
	// Lost has the volumes of a restore whose backups are damaged.
	Lost []lossOut `json:"lost"`
	// Settings is set only by a restore with the identity.
	Settings []settingOut `json:"settings,omitempty" from:"-"`
}

var newJobOut = converter[*metav1.Job, jobOut]()

// addWaitFlag adds --wait to a command that starts a job, and marks the command as long-running. The command must make
// its calls with callWithTimeout.
func addWaitFlag(c *cobra.Command, wait *bool) {
	c.Flags().BoolVar(wait, "wait", false, "wait for completion and show progress; Ctrl-C does not cancel the job")
	markLongRunning(c)
	setDefaultTimeout(c, repositoryTimeout)
}

// followJob prints a job that a command has started, and how to follow it. With wait, it prints the job after it has
// ended. It returns an error if the job has failed or was canceled.
func (inv *invocation) followJob(ctx context.Context, j *metav1.Job, wait bool) (err error) {
	settings := newSettingsOut(j.GetSettings())
	if wait && !adminapi.JobEnded(j) {
		inv.Err.Note("Job %d: %s", j.GetId(), jobTitle(j))
		if j, err = inv.awaitJob(ctx, j); err != nil {
			return err
		}
	}
	inv.noteLosses(collect(j.GetLost(), newLossOut)...)
	failure := jobFailure(j)
	out := newJobOut(j)
	out.Settings = settings
	err = inv.Print(out, func(w io.Writer) {
		switch {
		case !adminapi.JobEnded(j):
			writeRow(w, fmt.Sprintf("job %d started: %s", j.GetId(), jobTitle(j)))
		case failure == nil:
			writeRow(w, jobResult(j))
		}
	})
	if err != nil {
		return err
	}
	if !adminapi.JobEnded(j) {
		if j.GetError() != "" {
			inv.Err.Note("%s", jobStatus(j, 0))
		}
		inv.Err.Note("To follow it: %s", inv.commandLine(jobWork(j).Resume))
	}
	return failure
}

// jobWork returns the name of a job, and the commands that follow and cancel it.
func jobWork(j *metav1.Job) work {
	return work{
		Name:   fmt.Sprintf("job %d", j.GetId()),
		Resume: fmt.Sprintf("ashlar backup wait %d", j.GetId()),
		Cancel: fmt.Sprintf("ashlar backup cancel %d", j.GetId()),
	}
}

// awaitJob returns a job after it has ended.
func (inv *invocation) awaitJob(ctx context.Context, j *metav1.Job) (*metav1.Job, error) {
	var meter rateMeter
	q := &metav1.ShowJobRequest{Id: j.GetId()}
	w := jobWork(j)
	w.Start = jobProgress(j, &meter)
	err := inv.follow(ctx, w, func(ctx context.Context) (_ progress, err error) {
		if j, err = inv.Admin.ShowJob(ctx, q); err != nil {
			return progress{}, err
		}
		return jobProgress(j, &meter), nil
	})
	return j, err
}

// jobProgress adds the state of a job to meter, and describes it. Each error of the job is a stage.
func jobProgress(j *metav1.Job, meter *rateMeter) progress {
	rate := meter.add(time.Now(), j.GetDone())
	return progress{Text: jobStatus(j, rate), Stage: j.GetError(), Done: adminapi.JobEnded(j)}
}

// rateMeter computes the recent rate of a job.
type rateMeter struct{ samples []rateSample }

type rateSample struct {
	at   time.Time
	done uint64
}

// add records the progress at a time, and returns the bytes per second over the last rateWindow.
func (m *rateMeter) add(now time.Time, done uint64) float64 {
	m.samples = append(m.samples, rateSample{now, done})
	for now.Sub(m.samples[0].at) > rateWindow || m.samples[0].done > done { // progress falls when a step is retried
		m.samples = m.samples[1:]
	}
	first := m.samples[0]
	if now.Sub(first.at) < time.Second {
		return 0
	}
	return float64(done-first.done) / now.Sub(first.at).Seconds()
}

// jobTitle describes what a job does.
func jobTitle(j *metav1.Job) string {
	volumes := strings.Join(j.GetVolumes(), ",")
	switch j.GetKind() {
	case "backup":
		return fmt.Sprintf("backup %s of %s to %s", j.GetBackup(), volumes, j.GetRepository())
	case "restore":
		return fmt.Sprintf("restore of backup %s to %s", j.GetBackup(), volumes)
	case "standby":
		return fmt.Sprintf("update of standby %s to backup %s", volumes, j.GetBackup())
	case "verify":
		return fmt.Sprintf("verification of backup %s of %s", j.GetBackup(), volumes)
	case "scrub":
		return fmt.Sprintf("scrub of the backups of %s in %s", volumes, j.GetRepository())
	}
	return fmt.Sprintf("%s of repository %s", j.GetKind(), j.GetRepository())
}

// jobStatus describes a job that has not ended. rate is in bytes per second, or 0.
func jobStatus(j *metav1.Job, rate float64) string {
	text := j.GetState()
	if progress := adminapi.JobProgress(j); progress != "" {
		text += ", " + progress
	}
	if rate >= 1 {
		text += ", " + format.SizeWithUnit(uint64(rate)) + "/s"
		if j.GetTotal() > j.GetDone() && j.GetError() == "" {
			const yearSeconds = 365 * 24 * 3600
			left := min(float64(j.GetTotal()-j.GetDone())/rate, yearSeconds)
			text += ", about " + format.Duration(max(time.Duration(left*float64(time.Second)), time.Second)) + " left"
		}
	}
	switch {
	case j.GetError() == "":
		return text
	case j.GetState() == apistate.JobWaiting:
		return text + ": " + j.GetError()
	}
	return text + "; retrying after an error: " + j.GetError()
}

// jobResult describes a job that is done.
func jobResult(j *metav1.Job) string {
	took := time.Duration(j.GetEndedUnixMs()-j.GetStartedUnixMs()) * time.Millisecond
	text := fmt.Sprintf("%s finished in %s: ", jobTitle(j), format.Duration(max(took, time.Second)))
	switch j.GetKind() {
	case "backup":
		return text + format.SizeWithUnit(j.GetTransferred()) + " uploaded"
	case "verify", "scrub":
		return text + "no damage found, " + format.SizeWithUnit(j.GetTransferred()) + " downloaded"
	case "prune":
		return text + adminapi.JobProgress(j)
	}
	return text + format.SizeWithUnit(j.GetTransferred()) + " downloaded"
}

// jobFailure returns why a job has failed or was canceled, or nil.
func jobFailure(j *metav1.Job) error {
	verb := map[string]string{apistate.JobFailed: "failed", apistate.JobCanceled: "was canceled"}[j.GetState()]
	switch {
	case verb == "":
		return nil
	case j.GetError() == "":
		return fmt.Errorf("job %d (%s) %s", j.GetId(), jobTitle(j), verb)
	case j.GetKind() == "restore":
		return fmt.Errorf("job %d (%s) %s: %s\nIts incomplete volumes were deleted", j.GetId(), jobTitle(j), verb, j.GetError())
	}
	return fmt.Errorf("job %d (%s) %s: %s%s", j.GetId(), jobTitle(j), verb, j.GetError(), damageRemedy(j))
}

// damageRemedy returns a line that says what follows if a verification has found damage, or "".
func damageRemedy(j *metav1.Job) string {
	if j.GetFailure() != metav1.FailureKind_FAILURE_KIND_DAMAGED || j.GetKind() != "verify" {
		return ""
	}
	return "\nAll but the damaged blocks can be restored with --zero-lost. This cluster marks those of its backups that share the damage: see ashlar backup list"
}

// findJob returns the job with a number, or the unfinished job of the backup with an id.
func (inv *invocation) findJob(ctx context.Context, arg string) (*metav1.Job, error) {
	if id, err := strconv.ParseUint(arg, 10, 64); err == nil {
		return callWithTimeout(ctx, inv, inv.Admin.ShowJob, &metav1.ShowJobRequest{Id: id})
	}
	if !adminapi.IsBackupID(arg) {
		return nil, fmt.Errorf("%q is not a job: expected a number from ashlar backup jobs", arg)
	}
	r, err := callWithTimeout(ctx, inv, inv.Admin.ListJobs, &metav1.ListJobsRequest{})
	if err != nil {
		return nil, err
	}
	for _, j := range r.GetJobs() {
		if j.GetKind() == "backup" && j.GetBackup() == arg {
			return j, nil
		}
	}
	return nil, fmt.Errorf("backup %s is not in progress: specify a number from ashlar backup jobs", arg)
}

func backupJobs() *cobra.Command {
	running := false
	c := newCommand("jobs", "List running and recent jobs", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListJobs(ctx, &metav1.ListJobsRequest{Ended: !running})
		if err != nil {
			return err
		}
		out := collect(r.GetJobs(), newJobOut)
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "JOB", "KIND", "STATE", "VOLUMES", "REPOSITORY", "BACKUP", "PROGRESS", "STARTED", "ERROR")
			for i, o := range out {
				writeRow(w, o.ID, o.Kind, o.State, format.OrDash(strings.Join(o.Volumes, ",")), format.OrDash(o.Repository), format.OrDash(o.Backup),
					format.OrDash(adminapi.JobProgress(r.GetJobs()[i])), format.Age(o.StartedUnixMs), format.OrDash(cmp.Or(o.Error, adminapi.JobLoss(r.GetJobs()[i]))))
			}
		})
	})
	c.Long = c.Short + `.

Backups, restores, verifications, scrubs, prunes and the updates of standby
volumes run as jobs on the cluster's workers (see "ashlar worker list"). ERROR
shows why a job has failed, is waiting or is retrying, and what a restore has
lost. "ashlar backup wait JOB" lists the lost ranges.`
	c.Example = "  ashlar backup jobs\n  ashlar backup jobs --running"
	c.Flags().BoolVar(&running, "running", false, "omit the jobs that have ended")
	return c
}

func backupWaitCommand() *cobra.Command {
	c := newCommand("wait JOB", "Wait for a job and show its progress", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			j, err := inv.findJob(ctx, args[0])
			if err != nil {
				return err
			}
			return inv.followJob(ctx, j, true)
		})
	c.Long = c.Short + `.

JOB is a number from "ashlar backup jobs", or the id of a backup in progress.
The exit status is 0 only if the job succeeds. Ctrl-C does not cancel the job.`
	c.Example = "  ashlar backup wait 12"
	markLongRunning(c)
	return c
}

func backupCancel() *cobra.Command {
	c := newCommand("cancel JOB", "Cancel a backup, a restore or another job", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			j, err := inv.findJob(ctx, args[0])
			if err != nil {
				return err
			}
			if j, err = inv.Admin.CancelJob(ctx, &metav1.CancelJobRequest{Id: j.GetId()}); err != nil {
				return err
			}
			if j.GetState() == apistate.JobDone {
				return fmt.Errorf("job %d was not canceled: the %s has already finished", j.GetId(), jobTitle(j))
			}
			return inv.Print(newJobOut(j), func(w io.Writer) {
				state := "canceled"
				if j.GetState() == apistate.JobFailed {
					state = "had already failed"
				}
				writeRow(w, fmt.Sprintf("job %d %s: %s", j.GetId(), state, jobTitle(j)))
			})
		})
	c.Long = c.Short + `.

JOB is a number from "ashlar backup jobs", or the id of a backup in progress.
Earlier backups are not affected.`
	c.Example = "  ashlar backup cancel 12"
	setDefaultTimeout(c, workTimeout)
	return c
}

// explainUnstarted notes that a job may have started although its call timed out or was interrupted. It returns err.
func (inv *invocation) explainUnstarted(err error) error {
	if adminapi.OutcomeUnknown(err) {
		inv.Err.Note("If the job has started, it continues in the background: see ashlar backup jobs")
	}
	return err
}

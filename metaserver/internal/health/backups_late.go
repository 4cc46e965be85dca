package health

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
)

// failingRemedy returns the remedy for a backup whose job waits after an error, or nothing for the general one.
func failingRemedy(b backups.Problem) action.Remedy {
	if b.Job.GetError() == "" {
		return nil
	}
	return action.Remedy{action.Format("Fix the cause, and job %d continues where it stopped. It keeps its snapshot until it ends or you cancel it (see %s).",
		b.Job.GetId(), action.BackupJobs)}
}

// overdueCause returns a sentence about the job of an overdue backup, without its full stop, or "".
func overdueCause(b backups.Problem) string {
	switch {
	case b.Cause != "":
		return "Its job reports: " + sentence(b.Cause)
	case b.Job.GetTotal() > 0:
		return fmt.Sprintf("Job %d has copied %s of %s", b.Job.GetId(), format.SizeWithUnit(b.Job.GetDone()), format.SizeWithUnit(b.Job.GetTotal()))
	}
	return ""
}

// overdueRemedy returns the remedy for a backup that is only slow, or nothing for the general one.
func overdueRemedy(b backups.Problem) action.Remedy {
	switch {
	case b.Job == nil || b.Cause != "":
		return nil
	case b.LastUnixMs == 0:
		return action.Remedy{
			action.Format("The first backup copies all data, so it may only need more time. Follow its progress (%s).", action.BackupJobs),
			action.Words("If it is too slow, check the network to the repository, or add a worker."),
		}
	}
	return action.Remedy{
		action.Format("The backup is running, but takes longer than the schedule allows. Follow its progress (%s).", action.BackupJobs),
		action.Words("If this keeps happening, check the network to the repository, add a worker, raise the pool's --backup-share, or " +
			"give the schedule a longer interval."),
	}
}

// behindCause says at which site a standby's backups are delayed.
func behindCause(b backups.Problem) string {
	if len(b.Backups) == 0 {
		return "the other cluster's next backup is overdue"
	}
	return "it has not applied backup " + b.Backups[0] + " yet"
}

// behindRemedy returns the remedy for a standby that has applied all there is, or nothing for the general one.
func behindRemedy(b backups.Problem) action.Remedy {
	if len(b.Backups) > 0 {
		return nil
	}
	return action.Remedy{
		action.Words("Check the other cluster's status, its schedule for these volumes, and the clocks of both clusters."),
		action.Words("If the schedule was removed or given a longer interval on purpose, back the volumes up there once by hand."),
		action.Words("If that cluster is lost, promote the standby."),
	}
}

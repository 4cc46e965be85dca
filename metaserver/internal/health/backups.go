package health

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// backupProblems raises the alarms about the backups of volumes, and about standbys.
func (p *problems) backupProblems() {
	h := &p.m.Backups
	for _, b := range h.Damaged {
		p.raise(alarm.BackupDamaged, alarm.With{"repository": b.Repository, "backups": format.Few(b.Backups, listMax), "cause": sentence(b.Cause)})
		p.about("volume", b.Volumes...)
		p.advise(damageRemedy(b))
	}
	if p.planned.Shutdown != nil {
		return
	}
	if h.NoWorker != "" && !p.workersPaused(h.Workers) {
		p.raise(alarm.NoWorker, alarm.With{"work": h.NoWorker})
		p.advise(p.workerRemedy(h.Workers))
	}
	for _, b := range h.Unclaimed {
		p.raise(alarm.RepositoryUnclaimed, alarm.With{"repository": action.Name(b.Repository), "cause": b.Cause})
	}
	for _, b := range h.Unreachable {
		p.raise(alarm.RepositoryUnreachable, alarm.With{"repository": action.Name(b.Repository), "cause": sentence(b.Cause)})
	}
	for _, b := range h.Stalled {
		p.raise(alarm.WorkerStalled, alarm.With{"repository": action.Name(b.Repository), "machines": format.Few(b.Machines, listMax)})
	}
	for _, b := range h.Failing[:min(len(h.Failing), backupAlarmsMax)] {
		p.raise(alarm.BackupFailing, alarm.With{
			"volumes": volumeList(b.Volumes), "repository": action.Name(b.Repository), "last": lastBackup(b), "cause": sentence(b.Cause),
		})
		p.about("volume", b.Volumes...)
		p.advise(failingRemedy(b))
	}
	for _, b := range h.Overdue[:min(len(h.Overdue), backupAlarmsMax)] {
		p.raise(alarm.BackupOverdue, alarm.With{
			"volumes": volumeList(b.Volumes), "repository": action.Name(b.Repository), "last": lastBackup(b), "cause": overdueCause(b),
		})
		p.about("volume", b.Volumes...)
		p.advise(overdueRemedy(b))
	}
	for _, b := range h.StandbyFailing[:min(len(h.StandbyFailing), backupAlarmsMax)] {
		p.raise(alarm.StandbyFailing, alarm.With{"volumes": volumeList(b.Volumes), "last": lastBackup(b), "cause": sentence(b.Cause)})
		p.about("volume", b.Volumes...)
	}
	for _, b := range h.StandbyBehind[:min(len(h.StandbyBehind), backupAlarmsMax)] {
		p.raise(alarm.StandbyBehind, alarm.With{"volumes": volumeList(b.Volumes), "last": lastBackup(b), "cause": behindCause(b)})
		p.about("volume", b.Volumes...)
		p.advise(behindRemedy(b))
	}
}

// backupAlarmsMax limits the alarms of one kind about groups of volumes.
const backupAlarmsMax = 20

// volumeList formats volumes as the operand of a command.
func volumeList(volumes []string) string { return strings.Join(volumes, ",") }

func lastBackup(b backups.Problem) action.Text {
	if b.LastUnixMs == 0 {
		return action.Words("There is no backup yet")
	}
	return action.Format("The last backup is from %s", clockTime(b.LastUnixMs))
}

func damageRemedy(b backups.Problem) (steps action.Remedy) {
	if len(b.Volumes) > 0 {
		create := action.BackupCreate.With(volumeList(first(b.Volumes, 64)), b.Repository)
		steps = action.Remedy{
			action.Format("The latest backup is damaged. The cluster uploads its data again if it still has the snapshot (%s).", action.BackupJobs),
			action.Format("Otherwise make a new backup (%s).", create.If(action.Checked)),
		}
	}
	return append(steps,
		action.Words("All but the damaged blocks can be restored with --zero-lost."),
		action.Format("Delete each damaged backup (%s), or keep them and end this alarm (%s).",
			action.BackupDelete.With(b.Backups[0]).If(action.Checked), action.RepositoryAcceptDamage.With(b.Repository).If(action.Checked)))
}

// workersPaused reports whether a worker is down because of planned work.
func (p *problems) workersPaused(workers []*metav1.Worker) bool {
	return slices.ContainsFunc(p.Machines(), func(m *metav1.Machine) bool { return p.planned.Expected(m.GetId()) && hasWorker(m, workers) })
}

func hasWorker(m *metav1.Machine, workers []*metav1.Worker) bool {
	return slices.ContainsFunc(workers, func(w *metav1.Worker) bool { return w.GetMachine() == m.GetName() })
}

// workerRemedy returns the remedy for workers that are down, or nothing for the general one.
func (p *problems) workerRemedy(workers []*metav1.Worker) action.Remedy {
	for _, w := range workers {
		if start := p.devStart(w.GetName()); !start.Empty() {
			return action.Remedy{action.Format("Start the worker again (%s).", start)}
		}
	}
	for _, m := range p.Machines() {
		if hasWorker(m, workers) && p.supervised() {
			return action.Remedy{checkService(m)}
		}
	}
	return nil
}

// nameFailingWorker names the machine of a worker that keeps failing in the alarm that no worker is up.
func nameFailingWorker(out *metav1.ClusterStatusReply) {
	for _, a := range out.GetAlarms() {
		for _, m := range out.GetMachines() {
			failing := func(d *metav1.MachineDaemon) bool { return d.GetFailing() && d.GetRole() == clusterview.RoleWorker }
			if a.GetId() == alarm.NoWorker.ID && m.GetState() != apistate.MachineDown && slices.ContainsFunc(m.GetKnownDaemons(), failing) {
				a.Machine = m.GetName()
				a.Objects = append(a.Objects, &metav1.AlarmObject{Kind: "machine", Name: m.GetName()})
			}
		}
	}
}

// addCoverage adds notes to a cluster's status about the volumes that no schedule backs up.
func addCoverage(out *metav1.ClusterStatusReply, c backups.Coverage) {
	if len(c.Uncovered) > 0 {
		addNotes(out, action.Format("No schedule backs up %s. To see why: %s. A default schedule also covers future volumes: %s",
			format.Few(c.Uncovered, listMax), action.VolumeListUnscheduled, action.DefaultScheduleHelp))
	}
	if len(c.Blocked) > 0 {
		addNotes(out, action.Format("A default schedule cannot be applied to %s. To see why: %s", format.Few(c.Blocked, listMax), action.DefaultSchedules))
	}
}

// addOrphans adds a note to a cluster's status about the backups of deleted volumes. They may be kept on purpose, so it is no alarm.
func addOrphans(out *metav1.ClusterStatusReply, orphans []*metav1.OrphanedBackups) {
	if len(orphans) > 0 {
		addNotes(out, action.Format("The backups of %s are kept until you delete them. To see them: %s. If none is needed any more: %s",
			apistate.OrphansText(orphans), action.OrphansList, action.OrphansDelete))
	}
}

// addWorkers adds the workers to a cluster's status, and a note for each directory that some of them lack. That may be intended,
// so it is no alarm.
func addWorkers(out *metav1.ClusterStatusReply, workers []*metav1.Worker) {
	out.Workers = workers
	machines := map[string][]string{}
	for _, w := range workers {
		for _, repository := range w.GetMissing() {
			machines[repository] = append(machines[repository], cmp.Or(w.GetMachine(), w.GetName()))
		}
	}
	for _, repository := range slices.Sorted(maps.Keys(machines)) {
		addNotes(out, action.Format("The directory of repository %s is missing on %s, so its backups and restores depend on the other machines. "+
			"Mount it there at the same path (%s).", action.Name(repository), format.Few(distinct(machines[repository]), listMax), action.WorkerList))
	}
}

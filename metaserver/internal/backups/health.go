package backups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// A condition becomes a problem when it has held for some time in this term. The times of causes are shorter than those of
// their effects, so that an effect is not reported shortly before its cause.
const (
	noWorkerAfter    = time.Minute
	stalledAfter     = 30 * time.Second
	unreachableAfter = 2 * time.Minute
	alarmAfter       = 5 * time.Minute
	// assumedInterval is for a standby whose backups have no interval.
	assumedInterval = 15 * time.Minute
	// probeEvery is the interval at which a repository in doubt is checked, and probeMax the timeout of a check.
	probeEvery, probeMax = 30 * time.Second, time.Minute
)

// Health lists the problems of backups and standbys. A problem that another one explains is left out.
type Health struct {
	// NoWorker says what needs a worker, if none is up. Workers are all workers.
	NoWorker string
	Workers  []*metav1.Worker
	// All lists are sorted.
	Unclaimed, Unreachable, Stalled, Failing, Overdue, Damaged, StandbyFailing, StandbyBehind []Problem
}

// Problem is a problem of a repository, or of a group of volumes in it.
type Problem struct {
	Repository string
	// Volumes are current names. Backups are the ids of damaged backups, or that of the backup that a standby lacks, if any.
	Volumes, Backups []string
	// Machines are those whose workers are stalled. A worker without a machine has its own name.
	Machines []string
	// Cause may be empty for an overdue backup, and is empty for a standby that is behind.
	Cause string
	// Job is the unfinished job of an overdue or failing backup, or nil.
	Job *metav1.Job
	// LastUnixMs is the time of the last backup that all the volumes have, or 0.
	LastUnixMs int64
}

// watch holds what has been observed over time. Its mutex is taken after the Writer's lock.
type watch struct {
	sync.Mutex
	// since has the start of each condition that held at the last observation.
	since map[string]time.Time
	// probed has the end of each repository's last check, or the zero time during a check.
	probed map[string]time.Time
	// counted has the ended jobs that totals includes.
	counted map[uint64]bool
	totals  map[string]JobTotal
}

// holds reports whether a condition has been observed for at least d.
func (w *watch) holds(key string, now time.Time, d time.Duration) bool {
	w.Lock()
	defer w.Unlock()
	since, ok := w.since[key]
	return ok && now.Sub(since) >= d
}

// observation is one pass over all conditions.
type observation struct {
	*Backups
	now       time.Time
	was, next map[string]time.Time
	// jobs has the backup jobs by the keys of their parts, and shown their progress by id.
	jobs  map[string][]*jobs.Job
	shown map[uint64]*metav1.Job
	// scheduled has the ids of the jobs that back up a volume to the repository of its schedule.
	scheduled map[uint64]bool
}

// held notes whether a condition holds, and reports whether it has held for at least d.
func (o *observation) held(key string, holds bool, d time.Duration) bool {
	if !holds {
		return false
	}
	o.next[key] = cmp.Or(o.was[key], o.now)
	return o.now.Sub(o.next[key]) >= d
}

// Health observes backups and standbys, and returns their problems. It has to be called every few seconds. A nil Backups
// has no problems.
func (b *Backups) Health() (h Health) {
	if b == nil {
		return h
	}
	standbys := b.standbys()
	workers := b.o.Jobs.Workers.List()
	h.Workers = workers
	b.mu.RLock()
	defer b.mu.RUnlock()
	b.watch.Lock()
	defer b.watch.Unlock()
	o := &observation{Backups: b, now: b.o.Now(), was: b.watch.since, next: map[string]time.Time{}, jobs: b.backupJobs(), shown: map[uint64]*metav1.Job{}}
	o.scheduled = map[uint64]bool{}
	b.watch.since = o.next
	for _, j := range b.o.Jobs.List(false) {
		o.shown[j.GetId()] = j
	}
	type active struct {
		*snapshots.Schedule
		volumes []*catalog.VolumeRecord
	}
	var schedules []active
	for c := range b.o.Catalog.Snapshots.Schedules.All() {
		if volumes := b.volumesOf(c); len(volumes) > 0 {
			schedules = append(schedules, active{c, volumes})
		}
	}
	need := needsWorker(len(schedules) > 0, len(standbys) > 0, len(o.shown) > 0)
	if o.held("no worker", need != "" && !slices.ContainsFunc(workers, (*metav1.Worker).GetUp), noWorkerAfter) {
		h.NoWorker = need
	}
	for _, r := range b.o.Jobs.Repositories.All() {
		if p := o.damage(b.list(r.Name)); len(p.Backups) > 0 {
			h.Damaged = append(h.Damaged, p)
		}
		if b.o.Jobs.Repositories.NeedsClaim(r) {
			h.Unclaimed = append(h.Unclaimed, Problem{Repository: r.Name, Cause: b.o.Jobs.Repositories.ClaimCause(r)})
		}
		if cause, _ := b.o.Jobs.Repositories.Trouble(r.Name); o.held("unreachable "+r.Name, cause != "" && h.NoWorker == "", unreachableAfter) {
			h.Unreachable = append(h.Unreachable, Problem{Repository: r.Name, Cause: cause})
		}
		machines := stalledMachines(workers, r.Name)
		if o.held("stalled "+r.Name, len(machines) > 0, stalledAfter) && !h.explains(r.Name) {
			h.Stalled = append(h.Stalled, Problem{Repository: r.Name, Machines: machines})
		}
	}
	for _, c := range schedules {
		o.schedule(&h, c.Schedule, c.volumes)
	}
	o.waitingJobs(&h)
	for _, list := range [][]Problem{h.Failing, h.Overdue} {
		slices.SortFunc(list, func(a, b Problem) int { return slices.Compare(a.Volumes, b.Volumes) })
	}
	o.standbyProblems(&h, standbys)
	return h
}

// explains reports whether h has a reason why nothing proceeds in a repository. The time of its effects starts when it ends,
// so they are not reported while the work resumes.
func (h *Health) explains(repository string) bool {
	return h.NoWorker != "" || slices.ContainsFunc(h.Unreachable, func(p Problem) bool { return p.Repository == repository })
}

// stalledMachines returns Problem.Machines for a repository.
func stalledMachines(workers []*metav1.Worker, repository string) (machines []string) {
	for _, w := range workers {
		if slices.Contains(w.GetStalled(), repository) {
			machines = append(machines, cmp.Or(w.GetMachine(), w.GetName()))
		}
	}
	slices.Sort(machines)
	return slices.Compact(machines)
}

// needsWorker names what needs a worker, or returns "".
func needsWorker(schedules, standbys, jobs bool) string {
	switch {
	case schedules && standbys:
		return "scheduled backups and standbys"
	case schedules:
		return "scheduled backups"
	case standbys:
		return "standbys"
	case jobs:
		return "jobs"
	}
	return ""
}

// scheduleKey names a condition of a schedule. It outlasts a change of the schedule's times and rules.
func scheduleKey(condition string, c *snapshots.Schedule) string {
	return fmt.Sprint(condition, " ", c.Backup.Repository, c.Volumes)
}

// interval returns the interval of a schedule for a snapshot. It exceeds Every in a long month, and when the clocks go back.
func interval(c *snapshots.Schedule, taken time.Time) time.Duration {
	return max(c.Every, c.After(taken).Sub(taken))
}

// intervalSeconds returns the interval for the manifest of a volume's backup, or 0 if no schedule backs the volume up to the
// repository. The caller holds the lock.
func (b *Backups) intervalSeconds(repository string, m *member) uint32 {
	c := b.o.Catalog.Snapshots.Schedules.Of(m.Source.Volume)
	if c == nil || c.Backup == nil || c.Backup.Repository != repository {
		return 0
	}
	return uint32(interval(c, time.UnixMilli(m.TakenUnixMs)) / time.Second)
}

// late reports whether the newest backed-up snapshot of a volume is older than its schedule allows. The start of the schedule,
// the end of a new volume's wait, and a restore or promotion count like a snapshot, so that the first backup after them has as
// much time as any other.
func (b *Backups) late(c *snapshots.Schedule, v *catalog.VolumeRecord) bool {
	times := []int64{c.Backup.SinceUnixMs}
	if r := b.list(c.Backup.Repository).latest(Family(v)); r != nil {
		times = append(times, r.member(Family(v)).TakenUnixMs)
	}
	if r := b.mu.origins[v.ID]; r != nil {
		times = append(times, r.SinceUnixMs)
	}
	recent := func(taken time.Time) bool { return !backuporder.Late(taken, b.o.Now(), interval(c, taken)) }
	if slices.ContainsFunc(times, func(unixMs int64) bool { return recent(time.UnixMilli(unixMs)) }) {
		return false
	}
	begins := followers{b}.Begins(c)
	return begins.IsZero() || !recent(begins)
}

// schedule adds the problem of a schedule with backups to h, if it has one.
func (o *observation) schedule(h *Health, c *snapshots.Schedule, volumes []*catalog.VolumeRecord) {
	l := o.list(c.Backup.Repository)
	late := false
	p := Problem{Repository: l.repository, LastUnixMs: o.now.UnixMilli()}
	if _, err := o.o.Jobs.Repositories.FindWritable(l.repository); err != nil {
		p.Cause = err.Error()
	}
	for _, v := range volumes {
		family := Family(v)
		late = late || o.late(c, v)
		if f := l.families[family].Failure; f.Scheduled && f.Count > 1 {
			p.Cause = cmp.Or(p.Cause, f.Text)
		}
		for _, j := range o.jobs[jobs.FamilyKey(l.repository, family)] {
			if p.Job == nil || j.ID < p.Job.GetId() { // the others wait for the oldest
				p.Job = o.shown[j.ID]
			}
			o.scheduled[j.ID] = true
		}
	}
	if !late && p.Cause == "" && p.Job == nil { // as for nearly all schedules, none of the conditions holds
		return
	}
	for _, v := range volumes {
		p.addVolume(l, v)
	}
	running := p.Job != nil && p.Job.GetError() == ""
	unclaimed := slices.ContainsFunc(h.Unclaimed, func(p Problem) bool { return p.Repository == l.repository })
	explained := h.explains(l.repository) || unclaimed
	lacksSnapshots := o.o.Catalog.Snapshots.Schedules.Failing(c) // this has an alarm of its own
	o.held(scheduleKey("late", c), late, 0)
	overdue := o.held(scheduleKey("overdue", c), late && !explained && !lacksSnapshots, alarmAfter)
	failing := o.held(scheduleKey("failing", c), p.Cause != "" && !explained, alarmAfter)
	failing = o.stuck(p.Job, explained) || failing
	p.Cause = cmp.Or(p.Job.GetError(), p.Cause)
	// A running job postpones the report of earlier failures, but only its success ends the report.
	_, reported := o.was[scheduleKey("reported", c)]
	switch {
	case o.held(scheduleKey("reported", c), failing && (reported || !running), 0):
		h.Failing = append(h.Failing, p)
	case overdue:
		if running {
			p.Cause = ""
		}
		h.Overdue = append(h.Overdue, p)
	}
}

// stuck reports whether a job, which may be nil, has had an error and no progress for alarmAfter. The error alone says little,
// because it is shown until a step ends.
func (o *observation) stuck(j *metav1.Job, explained bool) bool {
	return o.held(fmt.Sprint("job ", j.GetId(), " at ", j.GetDone()), j.GetError() != "" && !explained, alarmAfter)
}

// waitingJobs adds the backup jobs that are stuck to h, unless a schedule of their volumes reports them. Such a job
// may never fail, and keeps its snapshot meanwhile.
func (o *observation) waitingJobs(h *Health) {
	for _, j := range o.o.Jobs.Jobs() {
		shown := o.shown[j.ID]
		if j.Kind != kindBackup || o.scheduled[j.ID] || !o.stuck(shown, h.explains(j.Repository)) {
			continue
		}
		p := Problem{Repository: j.Repository, Cause: shown.GetError(), Job: shown, LastUnixMs: o.now.UnixMilli()}
		for _, part := range j.Parts {
			if v := o.o.Catalog.Volumes.Record(part.VolumeID); v != nil {
				p.addVolume(o.list(j.Repository), v)
			}
		}
		if len(p.Volumes) > 0 {
			h.Failing = append(h.Failing, p)
		}
	}
}

// addVolume adds a volume to a problem with the backups in l.
func (p *Problem) addVolume(l *list, v *catalog.VolumeRecord) {
	last := int64(0)
	if r := l.latest(Family(v)); r != nil {
		last = r.member(Family(v)).TakenUnixMs
	}
	p.Volumes = append(p.Volumes, v.Name)
	p.LastUnixMs = min(p.LastUnixMs, last)
}

// standbyProblems adds the problems of standbys to h.
func (o *observation) standbyProblems(h *Health, standbys []*metav1.Standby) {
	for _, s := range standbys {
		if h.explains(s.GetRepository()) {
			continue
		}
		name := strings.Join(s.GetVolumes(), ",")
		p := Problem{Repository: s.GetRepository(), Volumes: s.GetVolumes(), LastUnixMs: s.GetAppliedUnixMs()}
		late := s.GetOverdue()
		if s.GetNewest() != "" && s.GetNewest() != s.GetApplied() {
			p.Backups = []string{s.GetNewest()}
			late = o.waitsTooLong(name, s) || late
		}
		behind := o.held("behind "+name, late, alarmAfter)
		switch {
		case o.held("standby failing "+name, s.GetError() != "", alarmAfter):
			p.Cause = s.GetError()
			h.StandbyFailing = append(h.StandbyFailing, p)
		case behind:
			h.StandbyBehind = append(h.StandbyBehind, p)
		}
	}
}

// waitsTooLong applies the rule for lateness to a standby that lacks a backup, but has no age to compare with an interval:
// it has applied nothing yet, or the backups have no interval. The time counts from when it first lacked one.
func (o *observation) waitsTooLong(name string, s *metav1.Standby) bool {
	every := time.Duration(s.GetIntervalSeconds()) * time.Second
	key := "waiting " + name + " " + s.GetApplied()
	waiting := o.held(key, s.GetApplied() == "" || every == 0, 0)
	return waiting && backuporder.Late(o.next[key], o.now, cmp.Or(every, assumedInterval))
}

// startProbes checks the repositories that have failed, or whose jobs report errors. A job cannot tell an unreachable
// repository from other temporary failures, and only a success ends the error of a repository.
func (b *Backups) startProbes(ctx context.Context, wg *sync.WaitGroup) {
	doubted := map[string]bool{}
	for _, j := range b.o.Jobs.List(false) {
		doubted[j.GetRepository()] = doubted[j.GetRepository()] || j.GetError() != "" && j.GetState() == apistate.JobRunning
	}
	b.watch.Lock()
	defer b.watch.Unlock()
	now := b.o.Now()
	maps.DeleteFunc(b.watch.probed, func(_ string, ended time.Time) bool { return !ended.IsZero() && now.Sub(ended).Abs() >= probeEvery })
	for _, r := range b.o.Jobs.Repositories.All() {
		cause, since := b.o.Jobs.Repositories.Trouble(r.Name)
		if _, recent := b.watch.probed[r.Name]; recent || cause == "" && !doubted[r.Name] {
			continue
		}
		b.watch.probed[r.Name] = time.Time{}
		wg.Go(func() {
			if b.probe(ctx, r, cause != "" && b.o.Jobs.Repositories.Writable(r)) && cause != "" && now.Sub(since) >= unreachableAfter {
				b.repositoryChanged(r)
			}
			b.watch.Lock()
			defer b.watch.Unlock()
			b.watch.probed[r.Name] = b.o.Now()
		})
	}
}

// probe opens a repository, and reports whether that works. The Engine keeps the cause of a failure.
func (b *Backups) probe(ctx context.Context, r *jobs.Repository, write bool) bool {
	call := "probe of " + r.Name // the question of a call fails if it is not answered soon
	defer b.o.Jobs.EndCall(call)
	ctx, cancel := context.WithTimeout(jobs.WithCall(ctx, call), probeMax)
	defer cancel()
	_, err := b.o.Jobs.Ask(ctx, r.Name, &metav1.WorkSpec{Work: &metav1.WorkSpec_Open{Open: &metav1.OpenWork{Write: write}}})
	return err == nil
}

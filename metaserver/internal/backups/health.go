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
	"github.com/ashlar-storage/ashlar/internal/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// A condition becomes a problem when it has held for some time in this term. The times of causes are shorter than those of
// their effects, so that an effect is not reported shortly before its cause.
const (
	noWorkerAfter    = time.Minute
	unreachableAfter = 2 * time.Minute
	alarmAfter       = 5 * time.Minute
	// behindAfter is how long a standby may take to apply a newer backup.
	behindAfter = 30 * time.Minute
	// stalledAfter is how long a job without an error counts as working although it reports no progress.
	stalledAfter = 30 * time.Minute
	// A scheduled backup is late after a quarter of the schedule's interval, within these bounds.
	lateMin, lateMax = 10 * time.Minute, 6 * time.Hour
	// probeEvery is the interval at which a repository in doubt is checked, and probeMax the timeout of a check.
	probeEvery, probeMax = 30 * time.Second, time.Minute
)

// Health lists the problems of backups and standbys. A problem that another one explains is left out.
type Health struct {
	// NoWorker says what needs a worker, if none is up. Workers are those that are down.
	NoWorker string
	Workers  []*metav1.Worker
	// All lists are sorted.
	Unreachable, Failing, Overdue, Damaged, StandbyFailing, StandbyBehind []Problem
}

// Problem is a problem of a repository, or of a group of volumes in it.
type Problem struct {
	Repository string
	// Volumes are current names. Backups are the ids of damaged backups, or that of the backup that a standby lacks.
	Volumes, Backups []string
	// Cause may be empty for an overdue backup.
	Cause string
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
	b.mu.RLock()
	defer b.mu.RUnlock()
	b.watch.Lock()
	defer b.watch.Unlock()
	o := &observation{Backups: b, now: b.o.Now(), was: b.watch.since, next: map[string]time.Time{}, jobs: b.backupJobs(), shown: map[uint64]*metav1.Job{}}
	b.watch.since = o.next
	for _, j := range b.o.Jobs.List(false) {
		o.shown[j.GetId()] = j
	}
	var schedules []*snapshots.Schedule
	for c := range b.o.Catalog.Snapshots.Schedules.All() {
		if len(b.volumesOf(c)) > 0 {
			schedules = append(schedules, c)
		}
	}
	need := needsWorker(len(schedules) > 0, len(standbys) > 0, len(o.shown) > 0)
	if o.held("no worker", need != "" && !slices.ContainsFunc(workers, (*metav1.Worker).GetUp), noWorkerAfter) {
		h.NoWorker, h.Workers = need, workers
	}
	for _, r := range b.o.Jobs.Repositories.All() {
		if p := o.damage(b.list(r.Name)); len(p.Backups) > 0 {
			h.Damaged = append(h.Damaged, p)
		}
		if cause, _ := b.o.Jobs.Repositories.Trouble(r.Name); o.held("unreachable "+r.Name, cause != "" && h.NoWorker == "", unreachableAfter) {
			h.Unreachable = append(h.Unreachable, Problem{Repository: r.Name, Cause: cause})
		}
	}
	for _, c := range schedules {
		o.schedule(&h, c)
	}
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

// late reports whether a schedule should have finished another backup of a volume by now.
func (b *Backups) late(c *snapshots.Schedule, v *catalog.VolumeRecord) bool {
	last := c.Backup.SinceUnixMs
	if r := b.list(c.Backup.Repository).latest(Family(v)); r != nil {
		last = max(last, r.freshUnixMs(Family(v)))
	}
	if r := b.mu.origins[v.ID]; r != nil {
		last = max(last, r.SinceUnixMs)
	}
	return b.o.Now().Sub(c.After(time.UnixMilli(last))) > min(max(c.Every/4, lateMin), lateMax)
}

// schedule adds the problem of a schedule with backups to h, if it has one.
func (o *observation) schedule(h *Health, c *snapshots.Schedule) {
	l := o.list(c.Backup.Repository)
	late := false
	working := false
	stuck := ""
	p := Problem{Repository: l.repository, LastUnixMs: o.now.UnixMilli()}
	if _, err := o.o.Jobs.Repositories.FindWritable(l.repository); err != nil {
		p.Cause = err.Error()
	}
	for _, v := range o.volumesOf(c) {
		family := Family(v)
		last := int64(0)
		if r := l.latest(family); r != nil {
			last = r.member(family).TakenUnixMs
		}
		p.Volumes = append(p.Volumes, v.Name)
		p.LastUnixMs = min(p.LastUnixMs, last)
		late = late || o.late(c, v)
		if f := l.families[family].Failure; f.Scheduled && f.Count > 1 {
			p.Cause = cmp.Or(p.Cause, f.Text)
		}
		for _, j := range o.jobs[jobs.FamilyKey(l.repository, family)] {
			working = o.working(o.shown[j.ID], c) || working
			stuck = cmp.Or(stuck, o.shown[j.ID].GetError())
		}
	}
	idleAndLate := late && !working
	explained := h.explains(l.repository)
	lacksSnapshots := o.o.Catalog.Snapshots.Schedules.Failing(c) // this has an alarm of its own
	o.held(scheduleKey("late", c), idleAndLate, 0)
	overdue := o.held(scheduleKey("overdue", c), idleAndLate && !explained && !lacksSnapshots, alarmAfter)
	failing := o.held(scheduleKey("failing", c), p.Cause != "" && !explained, alarmAfter)
	// A job that is working postpones the report of earlier failures, but only its success ends the report.
	_, reported := o.was[scheduleKey("reported", c)]
	switch {
	case o.held(scheduleKey("reported", c), failing && (reported || !working), 0):
		h.Failing = append(h.Failing, p)
	case overdue:
		p.Cause = cmp.Or(stuck, p.Cause)
		h.Overdue = append(h.Overdue, p)
	}
}

// working reports whether a job is on its way to a schedule's backup, however long that takes. Once the backup is reported
// as overdue, a new job has to show progress first.
func (o *observation) working(j *metav1.Job, c *snapshots.Schedule) bool {
	stalled := o.held(fmt.Sprint("job ", j.GetId(), " at ", j.GetDone()), true, stalledAfter)
	since, overdue := o.was[scheduleKey("overdue", c)]
	return !stalled && j.GetError() == "" && (j.GetDone() > 0 || !overdue || o.now.Sub(since) < alarmAfter)
}

// damage returns the damaged backups of a repository, and those of their volumes that have no newer backup without damage.
func (o *observation) damage(l *list) Problem {
	p := Problem{Repository: l.repository, Backups: slices.Sorted(maps.Keys(l.damaged))}
	needy := map[string]bool{}
	for _, id := range p.Backups {
		r := l.backups[id]
		for i := range r.Members {
			m := &r.Members[i]
			p.Cause = cmp.Or(p.Cause, m.Damage)
			if newest := l.newest(m.Family); m.Damage == "" || newest != nil && newest.ID > max(id, l.families[m.Family].DamagedBelow) {
				continue
			}
			for k := range r.Members { // the whole group is backed up again
				needy[r.Members[k].Family] = true
			}
		}
	}
	if len(needy) == 0 {
		return p
	}
	for v := range o.o.Catalog.Volumes.Each() {
		if needy[Family(v)] && v.Trash == nil && v.Clone.Inbound.Kind == "" {
			p.Volumes = append(p.Volumes, v.Name)
		}
	}
	slices.Sort(p.Volumes)
	return p
}

// standbyProblems adds the problems of standbys to h. The first transfer of a standby may take any time.
func (o *observation) standbyProblems(h *Health, standbys []*metav1.Standby) {
	for _, s := range standbys {
		if h.explains(s.GetRepository()) {
			continue
		}
		name := strings.Join(s.GetVolumes(), ",")
		p := Problem{Repository: s.GetRepository(), Volumes: s.GetVolumes(), Backups: []string{s.GetNewest()}, Cause: s.GetError(), LastUnixMs: s.GetAppliedUnixMs()}
		behind := o.held("behind "+name+" "+s.GetApplied(), s.GetApplied() != "" && s.GetNewest() != "" && s.GetNewest() != s.GetApplied(), behindAfter)
		switch {
		case o.held("standby failing "+name, s.GetError() != "", alarmAfter):
			h.StandbyFailing = append(h.StandbyFailing, p)
		case behind:
			h.StandbyBehind = append(h.StandbyBehind, p)
		}
	}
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
			if b.probe(ctx, r, cause != "" && !r.ReadOnly) && cause != "" && now.Sub(since) >= unreachableAfter {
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

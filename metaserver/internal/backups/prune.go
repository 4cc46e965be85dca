package backups

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// pruneDelay is how long a backup that retention has deleted waits for others to be pruned with it.
	pruneDelay = 10 * time.Minute
	// prunePatience is how long a failing prune may keep the later prunes of its volumes waiting.
	prunePatience = 2 * time.Minute
	// After a failure, the prune of a family pauses for pruneRetryMin, and then twice as long each time up to pruneRetryMax.
	pruneRetryMin, pruneRetryMax = time.Minute, 6 * time.Hour
	// pruneWarningEvery limits the events about damage that automatic prunes find.
	pruneWarningEvery = 24 * time.Hour
	// No prune is started automatically while a repository has prunesMax. pruneFamiliesMax limits the families of one.
	prunesMax, pruneFamiliesMax = 4, 500
)

// pruneJob is the data of a prune job.
type pruneJob struct {
	// Before is as in metav1.PruneWork.
	Before string `json:"before"`
	// Restored means that the job includes the deletions from before the last metadata restore.
	Restored bool `json:"restored,omitempty"`
	// Families are in the order of the job's parts.
	Families []string `json:"families"`
	// TombstonesOnly has the families that only get their tombstones.
	TombstonesOnly map[string]bool `json:"mark_only,omitempty"`
}

// pruneRetry is the state of a family whose prune is outstanding. It is not stored.
type pruneRetry struct {
	failures int
	failed   time.Time
}

// deletion returns the record of a deleted backup, which is pruned after delay.
func (b *Backups) deletion(x *metastore.Tx, r *backup, delay time.Duration) *backup {
	next := &backup{
		Repository: r.Repository, ID: r.ID, State: deleted, Era: b.o.Era, Deleted: b.o.Jobs.NewBackupID(x), PruneUnixMs: b.o.Now().Add(delay).UnixMilli(),
	}
	for i := range r.Members {
		m := &r.Members[i]
		next.Members = append(next.Members, member{Volume: m.Volume, Family: m.Family, UploadedBytes: m.UploadedBytes})
	}
	return next
}

// expiry returns the record of a backup that retention has deleted.
func (b *Backups) expiry(x *metastore.Tx, r *backup) *backup {
	next := b.deletion(x, r, pruneDelay)
	next.Expired = true
	return next
}

// Delete deletes a backup with all its volumes, and returns the job that prunes it.
func (b *Backups) Delete(ctx context.Context, sel *metav1.BackupSelector, call string) (*metav1.Job, error) {
	if j := b.retried(call); j != nil {
		return j, nil
	}

	repository, id, err := b.resolveOwn(ctx, sel)
	if err != nil {
		return nil, err
	}
	if err := b.awaitScanned(ctx, repository); err != nil {
		return nil, err
	}

	return b.startCall(ctx, call, func(x *metastore.Tx) (*jobs.Job, error) {
		r := b.list(repository).backups[id]
		if r == nil || r.State == deleted {
			return nil, apierr.New(apierr.NotFound, "backup %s has already been deleted", id)
		}
		if err := b.inUse(repository)[id]; err != nil {
			return nil, err
		}

		names := map[string]string{}
		for i := range r.Members {
			names[r.Members[i].Family] = r.Members[i].Volume
		}
		b.put(x, b.deletion(x, r, 0))
		b.record(x, repository, "deleted", events.Info, "Backup %s of %s was deleted from repository %s.", id, format.Few(r.volumes(), namesMax), repository)
		return b.startPrune(x, jobs.Job{Repository: repository, Backup: id, Call: call}, names, nil, jobs.PartsMax)
	})
}

// resolveOwn finds a backup of this cluster, which may be incomplete.
func (b *Backups) resolveOwn(ctx context.Context, sel *metav1.BackupSelector) (repository, id string, err error) {
	// Resolve finds only complete backups.
	b.mu.RLock()
	for name, l := range b.mu.lists {
		r := l.backups[sel.GetId()]
		inRepository := sel.GetRepository() == "" || sel.GetRepository() == name
		ofCluster := strings.HasPrefix(b.cluster, sel.GetCluster())
		if r != nil && r.State == incomplete && inRepository && ofCluster {
			repository = name
		}
	}
	b.mu.RUnlock()
	if repository != "" {
		return repository, sel.GetId(), nil
	}

	found, err := b.Resolve(ctx, sel)
	if err != nil {
		return "", "", err
	}
	ref := found[0].GetRef()
	if found[0].GetForeign() {
		return "", "", apierr.New(apierr.Precondition, "backup %s was written by cluster %s, and only that cluster can delete it", ref.GetId(), ref.GetCluster())
	}
	return found[0].GetRepository(), ref.GetId(), nil
}

// inUse returns the refusal to delete each backup of a repository that a job or a fill reads, by the id of the backup.
func (b *Backups) inUse(repository string) map[string]error {
	out := map[string]error{}
	for _, j := range slices.Backward(b.o.Jobs.Jobs()) {
		if j.Repository == repository && j.Kind != kindPrune {
			out[j.Backup] = apierr.New(apierr.Precondition, "backup %s is in use by %s job %d: wait for the job, or cancel it (ashlar backup cancel %[3]d)",
				j.Backup, j.Kind, j.ID)
		}
	}
	if r, err := b.o.Jobs.Repositories.Find(repository); err == nil {
		for id, v := range b.o.Catalog.Fills.Backups(r.ID) {
			out[id] = catalog.FillNeeds(v, "backup "+id)
		}
	}
	return out
}

// CheckKept returns an error if this cluster has deleted a backup since it was selected. The caller holds the turn or the lock.
func (b *Backups) CheckKept(m *metav1.VolumeBackup) error {
	if r := b.list(m.GetRepository()).backups[m.GetRef().GetId()]; r != nil && r.State == deleted && !m.GetForeign() {
		return apierr.New(apierr.NotFound, "backup %s has been deleted: see ashlar backup list", r.ID)
	}
	return nil
}

// Prune starts to delete this cluster's objects in a repository that no backup needs, and returns the job.
func (b *Backups) Prune(ctx context.Context, name, call string) (*metav1.Job, error) {
	if j := b.retried(call); j != nil {
		return j, nil
	}

	repository, err := b.o.Jobs.Repositories.FindWritable(name)
	if err != nil {
		return nil, err
	}
	if err := b.awaitScanned(ctx, repository.Name); err != nil {
		return nil, err
	}

	return b.startCall(ctx, call, func(x *metastore.Tx) (*jobs.Job, error) {
		l := b.list(repository.Name)
		names := map[string]string{}
		for f := range l.families {
			names[f] = ""
		}
		for _, r := range l.backups {
			for i := range r.Members {
				names[r.Members[i].Family] = r.Members[i].Volume
			}
		}

		// Metadata that was restored may know nothing of a volume's unfinished backups.
		for v := range b.o.Catalog.Volumes.Each() {
			if _, known := names[Family(v)]; known || b.o.Era != 0 {
				names[Family(v)] = v.Name
			}
		}

		if len(names) == 0 {
			return nil, apierr.New(apierr.Precondition, "this cluster has no backups in repository %q, so there is nothing to prune", repository.Name)
		}
		return b.startPrune(x, jobs.Job{Repository: repository.Name, Call: call}, names, nil, jobs.PartsMax)
	})
}

// startPrune adds a prune to x. names has the volume name of each family. The families beyond most are pruned later.
func (b *Backups) startPrune(x *metastore.Tx, j jobs.Job, names map[string]string, tombstonesOnly map[string]bool, most int) (*jobs.Job, error) {
	// Before is allocated in the transaction that starts the job, so no backup with a lower id runs after it (invariant 6).
	all := slices.Sorted(maps.Keys(names))
	d := pruneJob{Before: b.o.Jobs.NewBackupID(x), Restored: !b.inGrace(b.list(j.Repository), ""), Families: all[:min(len(all), most)]}
	d.TombstonesOnly = map[string]bool{}
	for _, f := range d.Families {
		if tombstonesOnly[f] {
			d.TombstonesOnly[f] = true
		}
		j.Parts = append(j.Parts, jobs.Part{Volume: names[f], Key: jobs.FamilyKey(j.Repository, f)})
	}

	// The families that did not fit are left to the next automatic prune.
	x.Apply(func() {
		l := b.listLocked(j.Repository)
		for _, f := range all[len(d.Families):] {
			if !tombstonesOnly[f] { // those stay due because of their deleted backups
				l.prunes[f] = pruneRetry{failures: l.prunes[f].failures}
			}
		}
	})

	j.Kind, j.Data = kindPrune, encode(d)
	return b.o.Jobs.Start(x, j)
}

// startPrunes starts a prune in each repository for the families that are due.
func (b *Backups) startPrunes(ctx context.Context) error {
	for _, repository := range b.o.Jobs.Repositories.All() {
		err := b.update(ctx, func(x *metastore.Tx) error {
			l := b.list(repository.Name)
			if !b.o.Jobs.Repositories.Writable(repository) || !b.scanned(l) {
				return nil
			}
			due := b.duePrunes(l)
			if len(due) == 0 {
				return nil
			}
			_, err := b.startPrune(x, jobs.Job{Repository: l.repository}, due, b.needOnlyTombstones(l, due), pruneFamiliesMax)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// duePrunes returns the volume names of the families that are due to be pruned and have no prune yet.
func (b *Backups) duePrunes(l *list) map[string]string {
	now := b.o.Now()
	due := map[string]string{}

	// A family is due if its last prune is outstanding, if it has unused objects, or if it has a deleted backup.
	for f := range l.prunes {
		due[f] = ""
	}
	pause := b.collectPause(l)
	for name, f := range l.families {
		if f.hasGarbage() && !f.collectedWithin(pause, now) {
			due[name] = ""
		}
	}
	for id := range l.deleted {
		r := l.backups[id]
		waited := now.UnixMilli() >= r.PruneUnixMs
		clockWentBack := time.UnixMilli(r.PruneUnixMs).Sub(now) > pruneDelay
		if b.prunable(l, r) && (waited || clockWentBack) {
			for i := range r.Members {
				due[r.Members[i].Family] = r.Members[i].Volume
			}
		}
	}
	if len(due) == 0 {
		return nil
	}

	pruning := map[string]bool{}
	running := 0
	for _, j := range b.o.Jobs.Jobs() {
		if j.Kind != kindPrune || j.Repository != l.repository {
			continue
		}
		running++
		if running == prunesMax {
			return nil
		}
		for _, p := range j.Parts {
			pruning[p.Key] = true
		}
	}

	// A change of the repository's settings may have removed the cause of a failure, so it ends the pause.
	maps.DeleteFunc(due, func(f, _ string) bool {
		p := l.prunes[f]
		pausing := p.failures > 0 && now.Sub(p.failed) < backoff(p.failures, pruneRetryMin, pruneRetryMax)
		return pruning[jobs.FamilyKey(l.repository, f)] || (pausing && !b.changedSince(l.repository, p.failed))
	})
	return due
}

// backoff returns the pause after a number of failures.
func backoff(failures int, least, most time.Duration) time.Duration {
	return min(least<<min(failures-1, 16), most)
}

// prunable reports whether the tombstones of a deleted backup may be written. A deletion in restored metadata waits for the
// end of the grace period, in which a user can still extract the backup.
func (b *Backups) prunable(l *list, r *backup) bool { return r.Era == b.o.Era || !b.inGrace(l, r.ID) }

// canPrune reports whether a prune is expected to write tombstones now.
func (b *Backups) canPrune(l *list, r *jobs.Repository) bool {
	trouble, _ := b.o.Jobs.Repositories.Trouble(r.Name)
	writable := b.o.Jobs.Repositories.Writable(r) && trouble == ""
	if !writable || !slices.ContainsFunc(b.o.Jobs.Workers.List(), (*metav1.Worker).GetUp) {
		return false
	}

	notFailing := func(m member) bool { return l.prunes[m.Family].failures == 0 }
	for id := range l.deleted {
		if r := l.backups[id]; b.prunable(l, r) && slices.ContainsFunc(r.Members, notFailing) {
			return true
		}
	}
	return false
}

// pruneSpec lists the deleted backups at the time of the claim, so it includes a backup that has failed while the prune
// was waiting for it.
func (b *Backups) pruneSpec(_ context.Context, c jobs.Claim) (*metav1.WorkSpec, error) {
	d, err := decode[pruneJob](c.Job)
	if err != nil {
		return nil, err
	}
	work := &metav1.PruneWork{Family: d.Families[c.Part], Before: d.Before}
	work.MarkOnly = d.TombstonesOnly[work.Family]

	// Keep protects the objects of finished backups whose manifests the worker does not find (invariant 10).
	b.mu.RLock()
	defer b.mu.RUnlock()
	l := b.list(c.Job.Repository)
	work.Keep = l.finished(work.Family)
	for _, id := range slices.Sorted(maps.Keys(l.deleted)) {
		if r := l.backups[id]; id < d.Before && r.member(work.Family) != nil && b.prunable(l, r) {
			work.Delete = append(work.Delete, id)
		}
	}
	return &metav1.WorkSpec{Work: &metav1.WorkSpec_Prune{Prune: work}}, nil
}

// finished returns the sorted ids of the backups of a family that have had a manifest, and are not deleted.
func (l *list) finished(family string) (ids []string) {
	for _, r := range l.chains[family] {
		ids = append(ids, r.ID)
	}
	for id := range l.damaged {
		if r := l.backups[id]; r.State == incomplete && r.member(family) != nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// hasFinished reports whether a family has a backup, even if its manifest is not found.
func (l *list) hasFinished(family string) bool {
	return len(l.chains[family]) > 0 || len(l.finished(family)) > 0
}

// covers reports whether a prune is certain to give tombstones to a deleted backup: it was deleted before the job started.
func (b *Backups) covers(d *pruneJob, r *backup) bool {
	wasInGrace := r.Era != b.o.Era && !d.Restored
	return r.Deleted <= d.Before && !wasInGrace
}

// endPrune forgets the deleted backups that the job covers.
func (b *Backups) endPrune(ctx context.Context, j *jobs.Job, results []*metav1.WorkResult) error {
	d, err := decode[pruneJob](j)
	if err != nil {
		return err
	}

	// A family counts as pruned only with a worker's result, and not in a job from restored metadata.
	pruned := map[string]bool{}
	undeleted := uint64(0)
	for i, f := range d.Families {
		undeleted += results[i].GetUndeleted()
		pruned[f] = results[i] != nil && !j.Restored
	}
	if err := b.recordCollection(ctx, j.Repository, &d, results, pruned); err != nil {
		return err
	}

	// A record loses its pruned members, and disappears with the last one. That may take several transactions.
	for closed := false; !closed; {
		err := b.update(ctx, func(x *metastore.Tx) error {
			l := b.list(j.Repository)
			for id := range l.deleted {
				r := l.backups[id]
				if !b.covers(&d, r) {
					continue
				}
				next := r.clone()
				next.Members = slices.DeleteFunc(next.Members, func(m member) bool { return pruned[m.Family] })
				if len(next.Members) == len(r.Members) {
					continue
				}
				b.put(x, next)
				if x.Len() >= changesMax {
					return nil
				}
			}

			closed = true
			if b.o.Jobs.Job(j.ID) != nil {
				b.recordPrune(x, j, d.Families, pruned)
				if undeleted > 0 && j.Call != "" {
					b.record(x, j.Repository, "undeleted", events.Info, "Repository %s refused to delete objects that no backup needs. Later prunes try again.",
						j.Repository)
				}
				b.recordPruneWarning(x, j, results)
				b.o.Jobs.Close(x, j.ID)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// recordPruneWarning records why a prune has kept objects. An automatic prune does so at most once in pruneWarningEvery.
func (b *Backups) recordPruneWarning(x *metastore.Tx, j *jobs.Job, results []*metav1.WorkResult) {
	i := slices.IndexFunc(results, func(r *metav1.WorkResult) bool { return len(r.GetWarnings()) > 0 })
	now := b.o.Now()
	automatic := j.Call == ""
	if i < 0 || (automatic && now.Sub(b.list(j.Repository).pruneWarned).Abs() < pruneWarningEvery) {
		return
	}
	b.record(x, j.Repository, "damaged", events.Warning, "A prune of repository %s could not free all space: %s.",
		j.Repository, events.Shorten(results[i].GetWarnings()[0], textMax))
	x.Apply(func() { b.listLocked(j.Repository).pruneWarned = now })
}

// recordPrune delays the next prune of the families at which a job has failed. If one family's objects are the cause,
// the others are not delayed.
func (b *Backups) recordPrune(x *metastore.Tx, j *jobs.Job, families []string, pruned map[string]bool) {
	local := j.Failure == metav1.FailureKind_FAILURE_KIND_DAMAGED || j.Failure == metav1.FailureKind_FAILURE_KIND_PERMANENT
	failed := j.Outcome == jobs.Failed && !j.Restored
	if failed && b.list(j.Repository).prunes[families[j.FailedPart]].failures == 0 { // only the first of a series
		b.record(x, j.Repository, "failed", events.Warning, "A prune of repository %s failed, and will be retried: %s.", j.Repository, j.Error)
	}

	x.Apply(func() {
		l := b.listLocked(j.Repository)
		for i, f := range families {
			switch {
			case pruned[f] || j.Restored:
				delete(l.prunes, f)
			case local && i != j.FailedPart:
				l.prunes[f] = pruneRetry{}
			default:
				l.prunes[f] = pruneRetry{failures: l.prunes[f].failures + 1, failed: b.o.Now()}
			}
		}
		b.wake()
	})
}

package backups

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

const (
	// scanEvery is the interval between routine scans of a repository.
	scanEvery = 24 * time.Hour
	// A failed scan is repeated after scanRetry or, if backups are waiting for it, after firstScanRetry.
	scanRetry      = 10 * time.Minute
	firstScanRetry = 10 * time.Second
	// scanFamilies is the number of families that a worker lists at a time, and scanBackupsMax limits a whole scan.
	scanFamilies   = 16
	scanBackupsMax = 400_000
	// pagesLife is how long the result of a scan is kept for the further pages of a list.
	pagesLife = 5 * time.Minute
	// restoreGrace is how long after a metadata restore the backups from before it are not deleted automatically.
	restoreGrace = 24 * time.Hour
)

// scanRecord describes the last scan of a repository.
type scanRecord struct {
	UnixMs int64  `json:"unix_ms"`
	Era    uint64 `json:"era,omitempty"`
	// RestoredUnixMs is the time of the first scan after a metadata restore, and KeepBelow a backup id of that time.
	RestoredUnixMs int64  `json:"restored_unix_ms,omitempty"`
	KeepBelow      string `json:"keep_below,omitempty"`
	// Grace is the end of the grace period, as a metastore.Uptime. The previous release omits it.
	Grace time.Duration `json:"grace,omitempty"`
}

// scans holds the last scan of each repository. Scans belong to the term, because they can take longer than a call.
type scans struct {
	// The mutex is taken after the Writer's lock. It also guards the fields of each scan.
	sync.Mutex
	last map[string]*scan
	// changed has the time at which the settings of each repository were last changed.
	changed map[string]time.Time
	// past is the last list as of a time, for its further pages.
	past *pastScan
}

// scan is one scan of a repository. Its results do not change after done is closed.
type scan struct {
	// all includes the backups of other clusters.
	all     bool
	started bool
	// abandoned is set while a call that has timed out may come back for the result.
	abandoned bool
	done      chan struct{}

	ended    time.Time
	foreign  [][]*metav1.VolumeBackup
	warnings []string
	err      error
}

// scanned reports whether a list has been reconciled since its repository was added and since the last metadata restore.
func (b *Backups) scanned(l *list) bool { return l.scanned != nil && l.scanned.Era == b.o.Era }

// inGrace reports whether a backup is from before a recent metadata restore.
func (b *Backups) inGrace(l *list, id string) bool {
	if !b.scanned(l) {
		return true // only the first scan sets KeepBelow
	}
	if l.scanned.Grace != 0 {
		return b.o.Store.Uptime.Now() < l.scanned.Grace && id < l.scanned.KeepBelow
	}
	return id < l.scanned.KeepBelow && b.o.Now().Before(time.UnixMilli(l.scanned.RestoredUnixMs).Add(restoreGrace))
}

// awaitScanned returns once the list of a repository can be relied on.
func (b *Backups) awaitScanned(ctx context.Context, repository string) error {
	b.mu.RLock()
	ok := b.scanned(b.list(repository))
	b.mu.RUnlock()
	if ok {
		return nil
	}
	_, err := b.awaitScan(ctx, repository, false, false)
	return err
}

// awaitScan returns a scan that is in progress, or a new one. With again, a recent one will do.
func (b *Backups) awaitScan(ctx context.Context, repository string, all, again bool) (*scan, error) {
	defer awaited.On(ctx, awaited.Named("a worker that reads repository "+repository))()
	for {
		s, enough := b.joinScan(repository, all, again)
		select {
		case <-s.done:
			if enough {
				return s, s.err
			}
		case <-ctx.Done():
			b.scans.Lock()
			s.abandoned = true
			b.scans.Unlock()
			return nil, ctx.Err()
		}
	}
}

// scanOutcome is what awaitScan returns.
type scanOutcome struct {
	s   *scan
	err error
}

// awaitScans calls await for all repositories concurrently. If ctx is done first, the finished scans are kept for a retry.
func (b *Backups) awaitScans(ctx context.Context, repositories []*jobs.Repository, await func(repository string) (*scan, error)) []scanOutcome {
	out := make([]scanOutcome, len(repositories))
	var wg sync.WaitGroup
	for i, r := range repositories {
		wg.Go(func() { out[i].s, out[i].err = await(r.Name) })
	}
	wg.Wait()
	b.scans.Lock()
	defer b.scans.Unlock()
	for _, o := range out {
		if o.s != nil && ctx.Err() != nil {
			o.s.abandoned = true
		}
	}
	return out
}

// joinScan returns the scan to wait for, and whether it covers what is asked for.
func (b *Backups) joinScan(repository string, all, again bool) (s *scan, enough bool) {
	b.scans.Lock()
	defer b.scans.Unlock()
	s = b.scans.last[repository]
	switch {
	case s != nil && s.ended.IsZero():
		s.all = s.all || (all && !s.started)
	case s != nil && s.reusable(b.o.Now(), all, again):
	default:
		s = &scan{all: all, done: make(chan struct{})}
		b.scans.last[repository] = s
		b.wake()
	}
	s.abandoned = false
	return s, s.all || !all
}

// reusable reports whether the result of a scan that has ended will do for awaitScan.
func (s *scan) reusable(now time.Time, all, again bool) bool {
	covers := s.all || !all
	age := now.Sub(s.ended)
	forRetry := s.abandoned && age < retryWait
	forNextPage := again && s.err == nil && age < pagesLife
	return covers && (forRetry || forNextPage)
}

// startScans starts the scans that calls wait for, and those that are due.
func (b *Backups) startScans(ctx context.Context, wg *sync.WaitGroup) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	b.scans.Lock()
	defer b.scans.Unlock()
	now := b.o.Now()
	if b.scans.past != nil && now.Sub(b.scans.past.ended) > pagesLife {
		b.scans.past = nil
	}

	for _, repository := range b.o.Jobs.Repositories.All() {
		l := b.list(repository.Name)
		s := b.scans.last[repository.Name]
		due := true
		pause := firstScanRetry
		if b.scanned(l) {
			due = now.Sub(time.UnixMilli(l.scanned.UnixMs)).Abs() >= scanEvery
			pause = scanRetry
		}
		rested := s == nil || (!s.ended.IsZero() && now.Sub(s.ended) >= pause)
		if due && rested {
			b.scans.last[repository.Name] = &scan{done: make(chan struct{})}
		}
	}

	for repository, s := range b.scans.last {
		switch {
		case !s.started:
			s.started = true
			all := s.all
			wg.Go(func() {
				foreign, warnings, err := b.scan(ctx, repository, all)
				b.scans.Lock()
				defer b.scans.Unlock()
				s.foreign = foreign
				s.warnings = warnings
				s.err = err
				s.ended = b.o.Now()
				close(s.done)
				b.wake()
			})
		case !s.ended.IsZero() && now.Sub(s.ended) > max(pagesLife, scanRetry):
			delete(b.scans.last, repository)
		}
	}
}

// errRemoved ends a scan whose repository is gone.
var errRemoved = apierr.New(apierr.Precondition, "the repository was removed while it was being read")

// scan reads a repository and reconciles its list. It returns the complete groups of other clusters.
func (b *Backups) scan(ctx context.Context, repository string, all bool) (foreign [][]*metav1.VolumeBackup, warnings []string, err error) {
	// From here on the list notes which backups change, because the scan's result may be stale for those (invariant 4).
	var l *list
	err = b.update(ctx, func(x *metastore.Tx) error {
		_, err := b.o.Jobs.Repositories.Find(repository)
		x.Apply(func() {
			l = b.listLocked(repository)
			l.changed = map[string]bool{}
		})
		return err
	})
	if err != nil {
		return nil, nil, err
	}

	cluster := b.cluster
	if all {
		cluster = ""
	}
	result, err := b.read(ctx, l, cluster)
	own := map[string][]*metav1.VolumeBackup{}
	for _, g := range group(result.GetBackups()) {
		if ref := g[0].GetRef(); ref.GetCluster() == b.cluster {
			own[ref.GetId()] = g
			b.o.Jobs.ObserveBackupID(ref.GetId())
		} else if complete(g) {
			foreign = append(foreign, asForeign(g, repository))
		}
	}

	contested := false
	if err == nil {
		contested, err = b.mayBeFromCopy(ctx, l, own)
	}
	if err == nil && !contested {
		err = b.learnSalvages(ctx, repository, own)
	}
	if err == nil {
		err = b.reconcile(ctx, l, own, result, contested)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, errRemoved) {
		b.o.Log.Debug("cannot scan repository", zap.String("repository", repository), zap.Error(err))
	}

	_ = b.update(ctx, func(x *metastore.Tx) error { // fails only at the end of the term
		x.Apply(func() { l.changed = nil })
		return nil
	})
	return foreign, result.GetWarnings(), err
}

// read lists the backups of a cluster, or of all.
func (b *Backups) read(ctx context.Context, l *list, cluster string) (*metav1.WorkResult, error) {
	heads, err := b.ask(ctx, l.repository, &metav1.ScanWork{Cluster: cluster, Newest: 1})
	if err != nil {
		return nil, err
	}
	b.o.Jobs.ObserveBackupID(heads.GetLastId()) // a prune record would delete a new backup with a lower id
	b.mu.RLock()
	families := slices.Collect(maps.Keys(l.chains))
	// The list may have backups that were deleted in a lost history, and may lack some that a prune keeps.
	findLost := !b.scanned(l) || !l.pruneWarned.IsZero()
	b.mu.RUnlock()
	return readFamilies(l.repository, cluster, heads, families, func(work *metav1.ScanWork) (*metav1.WorkResult, error) {
		if findLost {
			work.FindLost = true
			work.Known = b.finishedIn(l, work.GetFamilies())
		}
		return b.ask(ctx, l.repository, work)
	})
}

// finishedIn returns the finished backups of some families.
func (b *Backups) finishedIn(l *list, families []string) (refs []*metav1.BackupRef) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, family := range families {
		for _, id := range l.finished(family) {
			refs = append(refs, Ref{b.cluster, family, id}.Message())
		}
	}
	return refs
}

// readFamilies lists the backups of some families, and of those in heads. It asks for a few at a time, because the size of
// a result is limited.
func readFamilies(repository, cluster string, heads *metav1.WorkResult, families []string,
	ask func(*metav1.ScanWork) (*metav1.WorkResult, error),
) (*metav1.WorkResult, error) {
	for _, m := range heads.GetBackups() {
		families = append(families, m.GetRef().GetFamily())
	}
	slices.Sort(families)
	out := &metav1.WorkResult{Warnings: heads.GetWarnings()}
	for some := range slices.Chunk(slices.Compact(families), scanFamilies) {
		part, err := ask(&metav1.ScanWork{Cluster: cluster, Families: some})
		if err != nil {
			return nil, err
		}
		out.Backups = append(out.Backups, part.GetBackups()...)
		out.Lost = append(out.Lost, part.GetLost()...)
		out.Warnings = append(out.Warnings, part.GetWarnings()...)
		if len(out.Backups) > scanBackupsMax {
			return nil, apierr.New(apierr.Exhausted, "repository %q has more than %d volume backups, which is the limit of a scan: select a backup by its id",
				repository, scanBackupsMax)
		}
	}
	slices.Sort(out.Warnings)
	out.Warnings = slices.Compact(out.Warnings)
	return out, nil
}

func (b *Backups) ask(ctx context.Context, repository string, work *metav1.ScanWork) (*metav1.WorkResult, error) {
	return b.o.Jobs.Ask(ctx, repository, &metav1.WorkSpec{Work: &metav1.WorkSpec_Scan{Scan: work}})
}

// reconcile makes a list agree with the groups that a scan has found. result is that of the whole scan, and contested
// that of mayBeFromCopy.
func (b *Backups) reconcile(ctx context.Context, l *list, found map[string][]*metav1.VolumeBackup, result *metav1.WorkResult, contested bool) error {
	partial := len(result.GetWarnings()) > 0 // some manifests were unreadable
	lostMembers := lostMembersOf(result)

	// ids are the backups about which the list and the scan may disagree.
	ids := slices.Collect(maps.Keys(lostMembers))
	b.mu.RLock()
	for id := range l.backups {
		if found[id] == nil {
			ids = append(ids, id)
		}
	}
	for id, g := range found {
		if r := l.backups[id]; r == nil || (r.State == listed) != complete(g) {
			ids = append(ids, id)
		}
	}
	b.mu.RUnlock()
	slices.Sort(ids)
	ids = slices.Compact(ids)

	for done := false; !done; {
		err := b.update(ctx, func(x *metastore.Tx) error {
			repository, err := b.o.Jobs.Repositories.Find(l.repository)
			if err != nil || b.mu.lists[l.repository] != l {
				return errRemoved
			}

			var lost []string
			for running := b.unfinished(l.repository); len(ids) > 0 && x.Len() < changesMax && x.Bytes() < metastore.BytesMax/2; ids = ids[1:] {
				id := ids[0]
				old := l.backups[id]
				isDeleted := old != nil && old.State == deleted
				if l.changed[id] || running[id] || isDeleted { // invariant 4
					continue
				}

				// Forgetting a backup whose manifest has vanished would let the next prune delete its data. Before the first scan
				// after a restore the list proves nothing, because the backup may have been deleted on purpose.
				wasListed := old != nil && old.State == listed && b.scanned(l)
				wasDamaged := old != nil && old.State == incomplete && old.damaged()
				keep := partial || wasListed || wasDamaged || len(lostMembers[id]) > 0
				next := reconciled(l.repository, old, found[id], keep)
				if next != nil && wasListed {
					lost = append(lost, id)
					markMissing(next, found[id])
				} else if marked := withLost(cmp.Or(next, old, &backup{Repository: l.repository, ID: id, State: incomplete}), lostMembers[id]); marked != nil {
					lost = append(lost, id)
					next = marked
				}
				if next != nil {
					next.FromCopy = old == nil && contested || old != nil && old.FromCopy
					if old == nil {
						b.mu.removedMarks[repository.ID].restore(next)
					}
					b.put(x, next)
				}
			}

			if len(lost) > 0 {
				b.record(x, l.repository, "missing", events.Warning, "Repository %s no longer has a readable manifest for all volumes of these backups: %s.",
					l.repository, format.Few(lost, namesMax))
			}
			done = len(ids) == 0
			if done {
				b.putScan(x, l)
			}
			if done && !partial {
				b.forgetMarks(x, repository.ID)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// unfinished returns the ids of the backups that jobs are writing to a repository. A job that a metadata restore has failed
// writes nothing and leaves no record, so only a scan can list what it finished in the lost history.
func (b *Backups) unfinished(repository string) map[string]bool {
	out := map[string]bool{}
	for _, j := range b.o.Jobs.Jobs() {
		if j.Kind == kindBackup && j.Repository == repository && !j.Restored {
			out[j.Backup] = true
		}
	}
	return out
}

// reconciled returns the record of a backup after a scan that has found the manifests g, or nil if it stays as it is.
// old may be nil. Without any manifest it is forgotten, unless keep is set.
func reconciled(repository string, old *backup, g []*metav1.VolumeBackup, keep bool) *backup {
	switch {
	case len(g) == 0 && old == nil:
		return nil
	case len(g) == 0 && !keep:
		return &backup{Repository: repository, ID: old.ID}
	case len(g) == 0 || !complete(g):
		if old == nil {
			old = &backup{Repository: repository, ID: g[0].GetRef().GetId()}
			for _, m := range g[0].GetGroup() {
				old.Members = append(old.Members, member{Volume: m.GetVolume(), Family: m.GetFamily()})
			}
		} else if old.State == incomplete {
			return nil
		}
		next := old.clone()
		next.State = incomplete
		return next
	case old != nil && old.State == listed:
		return nil
	}

	// The backup is complete. It keeps what only the list knows, except for the damage that this scan disproves.
	next := &backup{Repository: repository, ID: g[0].GetRef().GetId(), Scheduled: g[0].GetScheduled()}
	for _, found := range g {
		m := memberOf(found)
		if old != nil && old.member(m.Family) != nil {
			was := old.member(m.Family)
			next.Era = old.Era
			m.Source = was.Source
			if !was.lacksOnlyManifest() {
				m.Damage, m.VerifiedUnixMs = was.Damage, was.VerifiedUnixMs
			}
		}
		next.Members = append(next.Members, m)
	}
	return next
}

const (
	// missingManifest describes the damage that a scan finds.
	missingManifest = "a manifest is missing or unreadable"
)

// markMissing marks the members of a backup as damaged that are not among the manifests g.
func markMissing(r *backup, g []*metav1.VolumeBackup) {
	for i := range r.Members {
		m := &r.Members[i]
		if m.Damage == "" && !slices.ContainsFunc(g, func(found *metav1.VolumeBackup) bool { return found.GetRef().GetFamily() == m.Family }) {
			m.Damage = missingManifest
			m.ManifestMissing = true
		}
	}
}

// lostMembersOf returns, by backup id, the volumes whose manifests a scan reports as lost. A volume has its name in another
// backup, or else is named by its family.
func lostMembersOf(result *metav1.WorkResult) map[string][]member {
	volumes := map[string]string{}
	for _, m := range result.GetBackups() {
		volumes[m.GetRef().GetFamily()] = m.GetVolume()
	}
	out := map[string][]member{}
	for _, ref := range result.GetLost() {
		family := ref.GetFamily()
		out[ref.GetId()] = append(out[ref.GetId()], member{Volume: cmp.Or(volumes[family], family), Family: family})
	}
	return out
}

// withLost returns a copy of an incomplete backup in which some members are marked, or nil if that changes nothing.
func withLost(r *backup, lost []member) *backup {
	if r.State != incomplete {
		return nil
	}
	next := r.clone()
	for _, m := range lost {
		if next.member(m.Family) == nil {
			next.Members = append(next.Members, m)
		}
		if next.member(m.Family).Damage == "" {
			next.mark(m.Family, missingManifest)
			next.member(m.Family).ManifestMissing = true
		}
	}
	if slices.Equal(next.Members, r.Members) {
		return nil
	}
	slices.SortFunc(next.Members, func(a, b member) int { return cmp.Compare(a.Volume, b.Volume) })
	return next
}

// putScan adds the record of a finished scan to x. It allocates an id, which stores the highest one that was observed.
func (b *Backups) putScan(x *metastore.Tx, l *list) {
	next := scanRecord{}
	id := b.o.Jobs.NewBackupID(x)
	if l.scanned != nil {
		next = *l.scanned
		if next.Era != b.o.Era {
			next.RestoredUnixMs = b.o.Now().UnixMilli()
			next.KeepBelow = id
			next.Grace = b.o.Store.Uptime.Now() + restoreGrace
		}
	}
	next.UnixMs = b.o.Now().UnixMilli()
	next.Era = b.o.Era
	x.Put(scanTable, l.repository, next)
	x.Apply(func() { l.scanned = &next })
}

// repositoryChanged lets the work that has failed start again, because a repository has new settings or is reachable again.
func (b *Backups) repositoryChanged(r *jobs.Repository) {
	b.scans.Lock()
	defer b.scans.Unlock()
	if s := b.scans.last[r.Name]; s != nil && !s.ended.IsZero() {
		delete(b.scans.last, r.Name)
	}
	b.scans.changed[r.Name] = b.o.Now()
	b.wake()
}

// changedSince reports whether the settings of a repository have changed after t. It compares milliseconds, as records
// store them. Otherwise a change just before a failure would end the pause after it.
func (b *Backups) changedSince(repository string, t time.Time) bool {
	b.scans.Lock()
	defer b.scans.Unlock()
	return b.scans.changed[repository].UnixMilli() > t.UnixMilli()
}

// removeRepository forgets the backups in a repository. Their bases are then no longer protected.
func (b *Backups) removeRepository(x *metastore.Tx, r *jobs.Repository) error {
	for c := range b.o.Catalog.Snapshots.Schedules.All() {
		var volumes []string
		for _, id := range c.Volumes {
			if v := b.o.Catalog.Volumes.Record(id); v != nil && !b.o.Catalog.Rests(v) {
				volumes = append(volumes, v.Name)
			}
		}
		slices.Sort(volumes)
		if c.Backup != nil && c.Backup.Repository == r.Name && len(volumes) > 0 {
			return apierr.New(apierr.Precondition, "a schedule backs up %s to repository %q: end its backups first (ashlar volume snapshot schedule %s --no-backup)",
				format.Few(volumes, namesMax), r.Name, strings.Join(volumes, ","))
		}
	}
	if l := b.list(r.Name); len(l.deleted) > 0 {
		if b.canPrune(l, r) { // otherwise they would be listed again when the repository is added again
			return apierr.New(apierr.Precondition, "repository %q still has the objects of %d deleted or failed backups: prune it first (ashlar repository prune %s --wait)",
				r.Name, len(l.deleted), names.Shell(r.Name))
		}
		b.record(x, r.Name, "unpruned", events.Warning, "Repository %s was removed before %d deleted or failed backups were pruned. They remain in it.", r.Name, len(l.deleted))
	}
	b.keepMarks(x, r)
	x.DeleteAll(backupTable, r.Name+"/")
	x.DeleteAll(familyTable, r.Name+"/")
	x.Delete(scanTable, r.Name)
	b.numbers.In(x).RemovedBelow = b.o.Catalog.Snapshots.NextNumber()
	x.Apply(func() {
		delete(b.mu.lists, r.Name)
		b.wake()
	})
	return nil
}

func (b *Backups) describeRepository(m *metav1.Repository) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	l := b.list(m.GetName())
	m.Backups, m.StoredBytes = uint64(l.listed), l.bytes
}

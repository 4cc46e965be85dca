package backups

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// naaPrefix starts the designator of a volume, where a name could stand.
const naaPrefix = "naa:"

// orphans holds the volumes whose backups in one repository are orphaned, by family.
type orphans map[string]*Settings

// goneVolumes returns the settings of the volumes that a call has deleted, and that exist no more: not in the trash, and not as
// another volume with their identity. The caller holds the turn or the lock.
func (b *Backups) goneVolumes() map[string]*Settings {
	if len(b.settings) == 0 {
		return nil
	}
	gone := maps.Clone(b.settings)
	var family [32]byte // Family would allocate for each volume
	for v := range b.o.Catalog.Volumes.Each() {
		hex.Encode(family[:], v.NAA[:])
		delete(gone, string(family[:]))
	}
	return gone
}

// orphansIn returns those of goneVolumes that have backups in l, none of which suggests that the volume lives on where this
// metadata does not see it (invariant 18). The caller holds the turn or the lock.
func (b *Backups) orphansIn(l *list, gone map[string]*Settings) orphans {
	out := orphans{}
	for family, s := range gone {
		chain := l.chains[family]
		if len(chain) == 0 || b.inGrace(l, chain[0].ID) {
			continue
		}
		revived := s.DeletedBefore != "" && l.newest(family).ID > s.DeletedBefore
		if !revived && !slices.ContainsFunc(chain, func(r *backup) bool { return r.FromCopy }) {
			out[family] = s
		}
	}
	return out
}

// own reports whether a backup has only volumes of o. A group is deleted as a whole, so any other volume keeps it.
func (o orphans) own(r *backup) bool {
	for i := range r.Members {
		if o[r.Members[i].Family] == nil {
			return false
		}
	}
	return true
}

// name returns the last name of a volume. One that its platform has hidden goes by the name in its newest backup.
func (o orphans) name(l *list, family string) string {
	if name := o[family].Name; !strings.HasSuffix(name, family) {
		return name
	}
	return l.newest(family).member(family).Volume
}

// describe returns the volumes of o that have backups without other volumes.
func (o orphans) describe(l *list) (out []*metav1.OrphanedBackups) {
	owned := map[*backup]bool{} // saves checking a large group for each of its volumes
	for family, s := range o {
		m := &metav1.OrphanedBackups{Repository: l.repository, Volume: o.name(l, family), Family: family, DeletedUnixMs: s.DeletedUnixMs}
		for _, r := range l.chains[family] {
			if !owned[r] && !o.own(r) {
				continue
			}
			if len(r.Members) > 1 {
				owned[r] = true
			}
			m.Backups++
			m.StoredBytes += r.member(family).UploadedBytes
			m.LastUnixMs = max(m.LastUnixMs, r.member(family).TakenUnixMs)
		}
		if int(m.Backups) == len(l.chains[family]) {
			m.StoredBytes += l.families[family].Leftover
		}
		if m.Backups > 0 {
			out = append(out, m)
		}
	}
	return out
}

// Orphans returns the orphaned backups in all repositories, in no particular order. A nil Backups has none.
func (b *Backups) Orphans() []*metav1.OrphanedBackups {
	if b == nil {
		return nil
	}
	return b.selectOrphans(b.o.Jobs.Repositories.All(), func(string, *Settings) bool { return true })
}

// selectOrphans describes the orphaned backups that have only wanted volumes. It omits the repositories in which the cluster
// cannot delete.
func (b *Backups) selectOrphans(repositories []*jobs.Repository, want func(name string, s *Settings) bool) (out []*metav1.OrphanedBackups) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	gone := b.goneVolumes()
	for _, r := range repositories {
		if len(gone) == 0 || !b.o.Jobs.Repositories.Writable(r) {
			continue
		}
		l := b.list(r.Name)
		o := b.orphansIn(l, gone)
		maps.DeleteFunc(o, func(family string, s *Settings) bool { return !want(o.name(l, family), s) })
		out = append(out, o.describe(l)...)
	}
	return out
}

// ListOrphans returns the selected orphaned backups, sorted by repository, name and time of deletion.
func (b *Backups) ListOrphans(q *metav1.ListOrphanedBackupsRequest) (*metav1.ListOrphanedBackupsReply, error) {
	repositories, err := b.repositories(q.GetRepository())
	if err != nil {
		return nil, err
	}
	if q.GetRepository() != "" {
		if _, err := b.o.Jobs.Repositories.FindWritable(q.GetRepository()); err != nil {
			return nil, err
		}
	}

	matched := map[string]bool{}
	for _, name := range q.GetVolumes() {
		matched[name] = false
	}
	named := func(name string, s *Settings) (found bool) {
		for _, key := range []string{name, naaPrefix + s.Family} {
			if _, ok := matched[key]; ok {
				matched[key], found = true, true
			}
		}
		return found || len(matched) == 0
	}
	old := func(s *Settings) bool {
		age := min(b.o.Now().Sub(time.UnixMilli(s.DeletedUnixMs)), b.o.Store.Uptime.Now()-s.DeletedUptime)
		return q.GetOlderThanSeconds() == 0 || s.DeletedUnixMs != 0 && age > 0 && uint64(age/time.Second) >= q.GetOlderThanSeconds()
	}
	found := b.selectOrphans(repositories, func(name string, s *Settings) bool { return named(name, s) && old(s) })
	for _, name := range q.GetVolumes() {
		if !matched[name] {
			return nil, apierr.New(apierr.NotFound, "no permanently deleted volume %.300q has orphaned backups: see ashlar backup orphans list", name)
		}
	}

	slices.SortFunc(found, func(a, b *metav1.OrphanedBackups) int {
		return cmp.Or(cmp.Compare(a.GetRepository(), b.GetRepository()), cmp.Compare(a.GetVolume(), b.GetVolume()),
			cmp.Compare(a.GetDeletedUnixMs(), b.GetDeletedUnixMs()), cmp.Compare(a.GetFamily(), b.GetFamily()))
	})
	return &metav1.ListOrphanedBackupsReply{Orphans: found}, nil
}

// DeleteOrphans deletes the backups in a repository that have only the volumes with these families, and returns the job that
// prunes them. It refuses unless they are orphaned.
func (b *Backups) DeleteOrphans(ctx context.Context, name string, families []string, call string) (*metav1.Job, error) {
	if j := b.retried(call); j != nil {
		return j, nil
	}
	if len(families) == 0 {
		return nil, apierr.New(apierr.Invalid, "the volumes are missing: see ashlar backup orphans list")
	}
	repository, err := b.o.Jobs.Repositories.FindWritable(name)
	if err != nil {
		return nil, err
	}
	if err := b.awaitScanned(ctx, repository.Name); err != nil {
		return nil, err
	}

	d := &orphanDeletion{Backups: b, repository: repository.Name, families: families, call: call, names: map[string]string{}}
	for d.job == nil {
		if j := b.retried(call); j != nil {
			return j, nil
		}
		err := b.update(ctx, d.step)
		switch {
		case errors.Is(err, metastore.ErrAlreadyApplied): // an earlier attempt was interrupted, and has left the rest
			ctx = metastore.Bookkeeping(ctx)
			d.job = nil
		case err != nil:
			return nil, err
		}
	}
	return b.o.Jobs.Show(d.job.ID)
}

// orphanDeletion is a call of DeleteOrphans, which may need many transactions.
type orphanDeletion struct {
	*Backups
	repository, call string
	families         []string
	// left has the sorted ids that remain to be deleted, so a volume's newest backup goes last. It is nil before the first step.
	left []string
	// names has the volume name of each family, and job is set by the last step.
	names map[string]string
	job   *jobs.Job
}

// check returns the requested volumes that still have backups, or an error unless all these are orphaned.
func (d *orphanDeletion) check(l *list) (orphans, error) {
	if _, err := d.o.Jobs.Repositories.FindWritable(d.repository); err != nil {
		return nil, err
	}
	all := d.orphansIn(l, d.goneVolumes())
	out := orphans{}
	for _, family := range d.families {
		if all[family] != nil {
			out[family] = all[family]
		} else if r := l.newest(family); r != nil {
			return nil, apierr.New(apierr.Precondition, "volume %q (NAA %s) exists, is in the trash, or is not known to be deleted, so its backups stay: "+
				"see ashlar backup orphans list", r.member(family).Volume, family)
		}
	}
	return out, nil
}

// step adds some deletions to x, and with the last ones the prune. A volume may come back at any time, so each step checks again.
func (d *orphanDeletion) step(x *metastore.Tx) error {
	l := d.list(d.repository)
	o, err := d.check(l)
	if err != nil {
		return err
	}
	if d.left == nil {
		if err := d.plan(l, o); err != nil {
			return err
		}
		x.Apply(func() { // the audit log shortens long lists
			for family, name := range d.names {
				d.o.Log.Info("deleting orphaned backups", zap.String("repository", d.repository), zap.String("volume", name), zap.String("naa", family))
			}
		})
	}
	for id, refusal := range d.inUse(d.repository) {
		if _, ok := slices.BinarySearch(d.left, id); ok {
			return refusal
		}
	}

	rest := d.left
	for ; len(rest) > 0 && x.Len() < changesMax && x.Bytes() < metastore.BytesMax/2; rest = rest[1:] {
		if r := l.backups[rest[0]]; r != nil && r.State == listed && o.own(r) {
			d.put(x, d.deletion(x, r, 0))
		}
	}
	x.Apply(func() { d.left = rest })
	if len(rest) > 0 {
		return nil
	}
	d.record(x, d.repository, "deleted", events.Info, "The orphaned backups of %s were deleted from repository %s.",
		format.Few(slices.Compact(slices.Sorted(maps.Values(d.names))), namesMax), d.repository)
	d.job, err = d.startPrune(x, jobs.Job{Repository: d.repository, Call: d.call}, d.names, nil, jobs.PartsMax)
	return err
}

// plan sets left and names.
func (d *orphanDeletion) plan(l *list, o orphans) error {
	for family := range o {
		for _, r := range l.chains[family] {
			if o.own(r) {
				d.left = append(d.left, r.ID)
				d.names[family] = o.name(l, family)
			}
		}
	}
	if len(d.left) == 0 {
		return apierr.New(apierr.NotFound, "repository %q has no backup of only these volumes: see ashlar backup orphans list", d.repository)
	}
	slices.Sort(d.left)
	d.left = slices.Compact(d.left)
	return nil
}

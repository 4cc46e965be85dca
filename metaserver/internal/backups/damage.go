package backups

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// damageRetry is the pause after a scrub or a repair that has failed or was canceled.
const damageRetry = time.Hour

// repairDoublingsMax bounds the pause between two repairs of one snapshot at about five days.
const repairDoublingsMax = 7

// suspicion is the record of a family in which damage has been found.
type suspicion struct {
	Repository string `json:"repository"`
	Family     string `json:"family"`
	// Where has the slices with damage. It is replaced, never modified.
	Where *metav1.BackupDamage `json:"where"`
	// Due means that something has been found since the last scrub of these slices started.
	Due bool `json:"due,omitempty"`
	// Through is the id of the newest backup that the last scrub has seen. FailedUnixMs is when a scrub last failed.
	Through      string `json:"through,omitempty"`
	FailedUnixMs int64  `json:"failed_unix_ms,omitempty"`
	// Repaired is the id of the last backup whose snapshot was backed up again, and RepairedUnixMs when that started.
	Repaired       string `json:"repaired,omitempty"`
	RepairedUnixMs int64  `json:"repaired_unix_ms,omitempty"`
	// RepairedSnapshot is that snapshot, and Relapses counts its repairs that were damaged too. Losing them only shortens a pause.
	RepairedSnapshot layout.Base `json:"repaired_snapshot,omitzero"`
	Relapses         int         `json:"relapses,omitempty"`
}

func (s *suspicion) key() string { return s.Repository + "/" + s.Family }

// add adds the slices of a finding, which may be nil.
func (s *suspicion) add(d *metav1.BackupDamage) {
	s.Where = jobs.MergeDamage(s.Where, &metav1.BackupDamage{Slices: d.GetSlices(), AllSlices: d.GetAllSlices()})
}

// suspicion returns the record of a family, which need not be stored. Old marks have no record, so their slices are
// unknown.
func (l *list) suspicion(family string) suspicion {
	if s, ok := l.suspects[family]; ok {
		return s
	}
	return suspicion{Repository: l.repository, Family: family, Where: &metav1.BackupDamage{AllSlices: l.hasMarks(family)}}
}

func (l *list) hasMarks(family string) bool {
	return slices.ContainsFunc(l.chains[family], func(r *backup) bool { return r.member(family).Damage != "" })
}

func (b *Backups) putSuspicion(x *metastore.Tx, s suspicion) {
	x.Put(damageTable, s.key(), s)
	x.Apply(func() { b.listLocked(s.Repository).suspects[s.Family] = s })
}

// suspect asks for a scrub of the slices of a finding, and of the earlier ones. It adds one change to x.
func (b *Backups) suspect(x *metastore.Tx, repository, family string, d *metav1.BackupDamage) {
	s := b.list(repository).suspicion(family)
	s.add(d)
	s.Due = true
	b.putSuspicion(x, s)
	x.Apply(b.wake)
}

func isDamage(d *metav1.BackupDamage) bool { return d != nil }

// ReportDamage records what a reader of a backup in the named repository has found. found has an entry, which may be nil, for
// each of the volumes in refs. It adds a change for each damaged volume to x, and one more.
func (b *Backups) ReportDamage(x *metastore.Tx, repository string, refs []Ref, found []*metav1.BackupDamage) {
	var marked *backup
	news := ""
	for i, d := range found {
		if d == nil {
			continue
		}
		b.suspect(x, repository, refs[i].Family, d)
		text := events.Shorten(d.GetCause(), textMax)
		r := b.own(repository, refs[i])
		if r == nil || r.member(refs[i].Family).Damage == "" {
			news = cmp.Or(news, text)
		}
		if r != nil {
			marked = cmp.Or(marked, r.clone())
			marked.mark(refs[i].Family, text)
			marked.member(refs[i].Family).VerifiedUnixMs = b.o.Now().UnixMilli()
		}
	}
	if marked != nil {
		b.put(x, marked)
	}
	if news != "" {
		b.record(x, repository, "damaged", events.Critical, "Backup %s in repository %s is damaged: %s.", refs[0].ID, repository, news)
	}
}

// mark sets the damage of a member, or clears it. r is a clone.
func (r *backup) mark(family, text string) {
	m := r.member(family)
	r.Accepted = r.Accepted && (m.Damage != "" || text == "")
	m.Damage = text
	m.ManifestMissing = false
}

// suspectParents records the damage that the plans of a backup job have found.
func (b *Backups) suspectParents(ctx context.Context, j *jobs.Job, d *backupJob) error {
	found := b.o.Jobs.Findings(j).Damage
	if !slices.ContainsFunc(found, isDamage) {
		return nil
	}
	return b.update(ctx, func(x *metastore.Tx) error {
		for i, damage := range found {
			p := &d.Parts[i]
			r := b.own(j.Repository, p.Parent)
			if damage == nil || r == nil || r.member(p.Family).Damage != "" {
				continue
			}
			b.suspect(x, j.Repository, p.Family, damage)
			if damage.GetCause() != "" { // the manifest may be gone
				x.Apply(func() { b.joinScan(j.Repository, false, false) })
			}
		}
		return nil
	})
}

// handleDamage starts the scrubs that decide which backups are damaged, and then the backups that replace them.
func (b *Backups) handleDamage(ctx context.Context) (first error) {
	var all []suspicion
	b.mu.RLock()
	for _, l := range b.mu.lists {
		all = slices.AppendSeq(all, maps.Values(l.suspects))
	}
	b.mu.RUnlock()
	for _, was := range all {
		err := b.update(ctx, func(x *metastore.Tx) error {
			l := b.list(was.Repository)
			s, ok := l.suspects[was.Family]
			switch {
			case !ok || !b.scanned(l) || len(l.chains[s.Family]) == 0 || b.scrubbing(l, s.Family):
				return nil
			case b.scrubDue(l, s):
				s.Due = false
				b.putSuspicion(x, s)
				return b.startScrub(x, l, scrubJob{Family: s.Family, Where: s.Where})
			}
			return b.startRepair(x, l, s)
		})
		if !errors.As(err, new(*apierr.Error)) { // the alarm advises a backup, which then shows the reason
			first = cmp.Or(first, err)
		}
	}
	return first
}

// scrubDue reports whether a family has backups that may be damaged without a mark, or marked without damage.
func (b *Backups) scrubDue(l *list, s suspicion) bool {
	if b.within(s.FailedUnixMs, damageRetry) && !b.changedSince(l.repository, time.UnixMilli(s.FailedUnixMs)) {
		return false
	}
	for _, r := range slices.Backward(l.chains[s.Family]) {
		if r.ID <= s.Through {
			break
		}
		parent := r.member(s.Family).Parent
		if own := b.own(l.repository, parent); parent != (Ref{}) && (own == nil || own.member(s.Family).Damage != "") {
			return true
		}
	}
	return s.Due
}

// within reports whether less than d has passed since a time.
func (b *Backups) within(unixMs int64, d time.Duration) bool {
	return b.o.Now().Sub(time.UnixMilli(unixMs)).Abs() < d
}

// startRepair backs up the snapshot of a family's latest backup again, if that backup is damaged. It takes no new snapshot:
// an administrator who is restoring the volume does not want its present content as the latest backup.
func (b *Backups) startRepair(x *metastore.Tx, l *list, s suspicion) error {
	r := l.latest(s.Family)
	if r.member(s.Family).Damage == "" {
		return nil
	}
	last := l.lastRepair(r)
	if b.within(last.RepairedUnixMs, damageRetry<<min(last.Relapses, repairDoublingsMax)) {
		return nil
	}
	volumes := b.repairable(l, r)
	running := b.backupJobs()
	if len(volumes) == 0 || slices.ContainsFunc(r.Members, func(m member) bool { return len(running[jobs.FamilyKey(l.repository, m.Family)]) > 0 }) {
		return nil
	}
	if err := b.checkLimit(volumes); err != nil {
		return err
	}
	s.Relapses = last.Relapses
	if last.Repaired != "" && last.Repaired != r.ID {
		s.Relapses++
	}
	s.Repaired = r.ID
	s.RepairedSnapshot = r.member(s.Family).Source
	s.RepairedUnixMs = b.o.Now().UnixMilli()
	b.putSuspicion(x, s)
	_, err := b.startBackup(x, l.repository, volumes, r.Members[0].Source.Version, backupJob{Scheduled: r.Scheduled}, "")
	return err
}

// lastRepair returns the record of the last repair of a backup's snapshot, or the zero value. Any family of a group may have
// started it.
func (l *list) lastRepair(r *backup) (last suspicion) {
	for i := range r.Members {
		s := l.suspects[r.Members[i].Family]
		same := s.Repaired == r.ID || s.RepairedSnapshot == r.Members[i].Source
		if same && s.RepairedUnixMs > last.RepairedUnixMs {
			last = s
		}
	}
	return last
}

// repairable returns the volumes of a backup, sorted by name, if their snapshot can be backed up again.
func (b *Backups) repairable(l *list, r *backup) (volumes []*catalog.VolumeRecord) {
	if _, err := b.o.Jobs.Repositories.FindWritable(l.repository); err != nil {
		return nil
	}
	for i := range r.Members {
		m := &r.Members[i]
		v := b.o.Catalog.Volumes.Record(m.Source.Volume)
		if v == nil || b.o.Catalog.Rests(v) || b.matching(v.ID, m.Source, r.Era) == 0 || b.o.Catalog.Admit(v, catalog.OpBackup) != nil {
			return nil
		}
		volumes = append(volumes, v)
	}
	slices.SortFunc(volumes, func(a, b *catalog.VolumeRecord) int { return cmp.Compare(a.Name, b.Name) })
	return volumes
}

// tidySuspects adds the records for marks that have none, and removes those of families without volumes and backups.
func (b *Backups) tidySuspects(ctx context.Context) error {
	return b.update(ctx, func(x *metastore.Tx) error {
		for _, l := range b.mu.lists {
			missing := map[string]bool{}
			for id := range l.damaged {
				for _, m := range l.backups[id].Members {
					if _, ok := l.suspects[m.Family]; !ok && m.Damage != "" && l.backups[id].State == listed {
						missing[m.Family] = true
					}
				}
			}
			for family := range missing {
				if x.Len() < changesMax {
					b.suspect(x, l.repository, family, nil)
				}
			}
			for family, s := range l.suspects {
				if x.Len() < changesMax && len(l.chains[family]) == 0 && !b.hasVolume(family) {
					b.dropSuspicion(x, s)
				}
			}
		}
		return nil
	})
}

func (b *Backups) dropSuspicion(x *metastore.Tx, s suspicion) {
	x.Delete(damageTable, s.key())
	x.Apply(func() { delete(b.listLocked(s.Repository).suspects, s.Family) })
}

func (b *Backups) hasVolume(family string) bool {
	for v := range b.o.Catalog.Volumes.Each() {
		if Family(v) == family {
			return true
		}
	}
	return false
}

// AcceptDamage ends the alarm for the backups in a repository that are now marked as damaged.
func (b *Backups) AcceptDamage(ctx context.Context, name string) error {
	repository, err := b.o.Jobs.Repositories.Find(name)
	if err != nil {
		return err
	}
	b.mu.RLock()
	ids := b.list(repository.Name).unaccepted()
	b.mu.RUnlock()
	for some := range slices.Chunk(ids, marksMax) {
		err := b.update(ctx, func(x *metastore.Tx) error {
			for _, id := range some {
				if r := b.list(repository.Name).backups[id]; r != nil {
					r = r.clone()
					r.Accepted = true
					b.put(x, r)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if len(ids) > 0 {
		b.o.Record(events.Event{
			Kind: events.Backup, Action: "accepted", Subject: repository.Name,
			Text: "The damage of these backups in repository " + repository.Name + " was accepted: " + format.Few(ids, namesMax) + ".",
		})
	}
	return nil
}

// unaccepted returns the sorted ids of the damaged backups that raise the alarm.
func (l *list) unaccepted() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.damaged)), func(id string) bool { return l.backups[id].Accepted })
}

// damage returns the damaged backups of a repository, and those of their volumes that have no newer backup without damage.
func (o *observation) damage(l *list) Problem {
	p := Problem{Repository: l.repository, Backups: l.unaccepted()}
	if len(p.Backups) == 0 {
		return p
	}
	names := map[string]string{} // by family, for the volumes that can be backed up
	for v := range o.o.Catalog.Volumes.Each() {
		if !o.o.Catalog.Rests(v) && v.Clone.Inbound.Kind == "" {
			names[Family(v)] = v.Name
		}
	}
	needy := map[string]bool{}
	latest := map[string]*backup{}
	for _, id := range p.Backups {
		r := l.backups[id]
		for i := range r.Members {
			m := &r.Members[i]
			p.Cause = cmp.Or(p.Cause, m.Damage)
			if m.Damage == "" || names[m.Family] == "" {
				continue
			}
			if latest[m.Family] == nil {
				latest[m.Family] = l.latest(m.Family)
			}
			if last := latest[m.Family]; last != nil && last != r && (r.State == listed || last.ID > id) {
				continue
			}
			for k := range r.Members { // the whole group is backed up again
				needy[r.Members[k].Family] = true
			}
		}
	}
	for family := range needy {
		if name := names[family]; name != "" {
			p.Volumes = append(p.Volumes, name)
		}
	}
	slices.Sort(p.Volumes)
	return p
}

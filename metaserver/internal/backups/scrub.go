package backups

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	scrubDaysDefault = 30
	day              = 24 * time.Hour
	// scrubsMax limits the scrubs of suspected damage that run in a repository.
	scrubsMax = 4
	// marksMax is the number of backups whose marks a transaction changes. The record of a large group has 100 KiB.
	marksMax = 8
)

// scrubJob is the data of a scrub job.
type scrubJob struct {
	Family string `json:"family"`
	// Through is the id of the family's newest backup when the job started.
	Through string `json:"through"`
	// Where has the slices in which damage is suspected. It is nil for a job of the regular pass, which has FirstSlice and
	// Share as in metav1.ScrubWork.
	Where      *metav1.BackupDamage `json:"where,omitempty"`
	FirstSlice uint32               `json:"first_slice,omitempty"`
	Share      float64              `json:"share,omitempty"`
}

// pass is the record of a repository's regular scrub, which reads the families in the order of their names.
type pass struct {
	// StartedUnixMs is when the current pass started or will start, and FinishedUnixMs when the last one ended.
	StartedUnixMs  int64 `json:"started_unix_ms,omitempty"`
	FinishedUnixMs int64 `json:"finished_unix_ms,omitempty"`
	// Family and Slice are the next to read. Share is the part of that family's data that has been read.
	Family string  `json:"family,omitempty"`
	Slice  uint32  `json:"slice,omitempty"`
	Share  float64 `json:"share,omitempty"`
	// Error is why the last job failed, and PausedUnixMs when it failed or was canceled.
	Error        string `json:"error,omitempty"`
	PausedUnixMs int64  `json:"paused_unix_ms,omitempty"`
}

func (b *Backups) loadScrubs(ctx context.Context) error {
	return cmp.Or(
		metastore.LoadAll(ctx, b.o.Store, damageTable, func(_ string, s *suspicion) error {
			b.listLocked(s.Repository).suspects[s.Family] = *s
			return nil
		}),
		metastore.LoadAll(ctx, b.o.Store, removedMarksTable, func(id string, kept *removedMarks) error {
			b.mu.removedMarks[id] = *kept
			return nil
		}),
		metastore.LoadAll(ctx, b.o.Store, scrubTable, func(repository string, p *pass) error {
			b.listLocked(repository).pass = *p
			return nil
		}),
	)
}

func (b *Backups) putPass(x *metastore.Tx, repository string, p pass) {
	x.Put(scrubTable, repository, p)
	x.Apply(func() { b.listLocked(repository).pass = p })
}

// forgetScrubs removes the records of a repository that is being removed.
func (b *Backups) forgetScrubs(x *metastore.Tx, r *jobs.Repository) error {
	x.DeleteAll(damageTable, r.Name+"/")
	x.Delete(scrubTable, r.Name)
	return nil
}

// scrubDays returns the length of a pass, or 0 if the repository has no regular scrub.
func scrubDays(r *jobs.Repository) uint32 {
	switch {
	case r.ReadOnly:
		return 0
	case r.ScrubDays == nil:
		return scrubDaysDefault
	}
	return *r.ScrubDays
}

// stored estimates what a scrub of a family reads, in bytes. It is never 0.
func (l *list) stored(family string) float64 {
	chain := l.chains[family]
	size := 1 + chain[0].member(family).DataBytes
	for _, r := range chain[1:] {
		size += r.member(family).UploadedBytes
	}
	return float64(size)
}

// position returns the next family of the pass, or "" at its end. done is the part of the repository's data that has been
// read, and weight the part that the family has.
func (l *list) position() (family string, done, weight float64) {
	total := 0.0
	for _, f := range slices.Sorted(maps.Keys(l.chains)) {
		size := l.stored(f)
		total += size
		switch {
		case f < l.pass.Family:
			done += size
		case family == "":
			family = f
			weight = size
		}
	}
	if family == l.pass.Family {
		done += weight * l.pass.Share
	}
	return family, done / max(total, 1), weight / max(total, 1)
}

// continuePasses starts a job in each repository whose pass is no longer ahead of its time. A job reads the share of a day,
// or the rest of a family.
func (b *Backups) continuePasses(ctx context.Context) error {
	for _, r := range b.o.Jobs.Repositories.All() {
		if err := b.update(ctx, func(x *metastore.Tx) error { return b.continuePass(x, r) }); err != nil {
			return err
		}
	}
	return nil
}

func (b *Backups) continuePass(x *metastore.Tx, r *jobs.Repository) error {
	l := b.list(r.Name)
	p := l.pass
	days := scrubDays(r)
	paused := b.within(p.PausedUnixMs, damageRetry) && !b.changedSince(r.Name, time.UnixMilli(p.PausedUnixMs))
	running := slices.ContainsFunc(b.scrubs(l), func(d scrubJob) bool { return d.Where == nil })
	if days == 0 || paused || running || !b.scanned(l) || len(l.chains) == 0 {
		return nil
	}
	now := b.o.Now()
	length := time.Duration(days) * day
	started := time.UnixMilli(p.StartedUnixMs)
	family, done, weight := l.position()
	switch {
	case p.StartedUnixMs == 0 || started.Sub(now) > day: // the clock may have gone back
		p.StartedUnixMs = now.Add(day).UnixMilli()
		b.putPass(x, r.Name, p)
		return nil
	case family == "" && now.Sub(started) >= length:
		b.putPass(x, r.Name, pass{StartedUnixMs: now.UnixMilli(), FinishedUnixMs: p.FinishedUnixMs})
		return nil
	case family == "" || now.Sub(started) < time.Duration(done*float64(length)):
		return nil
	}
	d := scrubJob{Family: family, Share: 1 / (weight * float64(days))}
	if family == p.Family {
		d.FirstSlice = p.Slice
	}
	return b.startScrub(x, l, d)
}

// scrubs returns the scrubs of a repository that have not ended.
func (b *Backups) scrubs(l *list) (out []scrubJob) {
	for _, j := range b.o.Jobs.Jobs() {
		if j.Kind != kindScrub || j.Repository != l.repository {
			continue
		}
		if d, err := decode[scrubJob](j); err == nil {
			out = append(out, d)
		}
	}
	return out
}

// scrubbing reports whether the handling of a family's damage has to wait for other scrubs of suspected damage.
func (b *Backups) scrubbing(l *list, family string) bool {
	all := slices.DeleteFunc(b.scrubs(l), func(d scrubJob) bool { return d.Where == nil })
	return len(all) >= scrubsMax || slices.ContainsFunc(all, func(d scrubJob) bool { return d.Family == family })
}

func (b *Backups) startScrub(x *metastore.Tx, l *list, d scrubJob) error {
	newest := l.newest(d.Family)
	d.Through = newest.ID
	_, err := b.o.Jobs.Start(x, jobs.Job{
		Kind: kindScrub, Repository: l.repository, Parts: []jobs.Part{{Volume: newest.member(d.Family).Volume}}, Data: encode(d),
	})
	return err
}

func (b *Backups) scrubSpec(_ context.Context, c jobs.Claim) (*metav1.WorkSpec, error) {
	d, err := decode[scrubJob](c.Job)
	if err != nil {
		return nil, err
	}
	work := &metav1.ScrubWork{Family: d.Family, FirstSlice: d.FirstSlice, Share: d.Share, Slices: d.Where.GetSlices()}
	if d.Where.GetAllSlices() { // without any slice, the manifests and the first slice are read
		work.Share = 1
	}
	return &metav1.WorkSpec{Work: &metav1.WorkSpec_Scrub{Scrub: work}}, nil
}

// endScrub marks the backups that a job has found to be damaged, and records how far it has come.
func (b *Backups) endScrub(ctx context.Context, j *jobs.Job, _ []*metav1.WorkResult) error {
	d, err := decode[scrubJob](j)
	if err != nil {
		return err
	}
	all := b.o.Jobs.Findings(j)
	found := all.Damage[0]
	finished := all.Finished && !j.Restored && !found.GetStopped()
	var marked []string
	for closed := false; !closed; {
		var more []string
		err := b.update(ctx, func(x *metastore.Tx) error {
			l := b.list(j.Repository)
			s := l.suspicion(d.Family)
			more = b.applyMarks(x, l, &d, found, finished && d.Where != nil && !s.Due)
			closed = x.Len() == 0
			switch {
			case !closed && found != nil:
				s.add(found) // no mark is stored without its slices
				s.Due = s.Due || d.Where == nil && b.scrubbing(l, d.Family)
				b.putSuspicion(x, s)
			case !closed:
			case d.Where != nil:
				b.endSuspected(x, l, &d, found, finished)
			default:
				familyEnded := b.advancePass(x, j, &d, all.Plans[0], finished)
				// Only a scrub of all suspected slices clears marks, so each pass is followed by one.
				recheck := familyEnded && l.hasMarks(d.Family)
				s.Due = s.Due || recheck
				if found != nil {
					s.add(found)
					s.Through = min(cmp.Or(s.Through, d.Through), d.Through)
				}
				if found != nil || recheck {
					b.putSuspicion(x, s)
				}
			}
			if !closed {
				return nil
			}
			if len(marked) > 0 {
				b.record(x, j.Repository, "damaged", events.Critical, "These backups of %s in repository %s are damaged: %s. Cause: %s.",
					j.Parts[0].Volume, j.Repository, format.Few(marked, namesMax), events.Shorten(found.GetCause(), textMax))
			}
			b.o.Jobs.Close(x, j.ID)
			x.Apply(b.wake)
			return nil
		})
		if err != nil {
			return err
		}
		marked = append(marked, more...)
	}
	return nil
}

// applyMarks adds up to marksMax changes of marks to x, and returns the ids of the backups that get one. With exact, the
// scrub has read all slices with known damage, so that the other backups that it has seen lose theirs.
func (b *Backups) applyMarks(x *metastore.Tx, l *list, d *scrubJob, found *metav1.BackupDamage, exact bool) (marked []string) {
	for _, r := range l.chains[d.Family] {
		damaged := slices.ContainsFunc(found.GetBackups(), func(s *metav1.BackupSpan) bool { return s.GetFirst() <= r.ID && r.ID <= s.GetLast() })
		text := ""
		switch was := r.member(d.Family).Damage != ""; {
		case x.Len() >= marksMax:
			return marked
		case damaged && !was:
			text = events.Shorten(found.GetCause(), textMax)
			marked = append(marked, r.ID)
		case damaged || !was || !exact || r.ID > d.Through:
			continue
		}
		next := r.clone()
		next.mark(d.Family, text)
		b.put(x, next)
	}
	return marked
}

// endSuspected records the end of a scrub of suspected damage.
func (b *Backups) endSuspected(x *metastore.Tx, l *list, d *scrubJob, found *metav1.BackupDamage, finished bool) {
	s := l.suspicion(d.Family)
	switch {
	case !finished:
		s.Due = true
		s.FailedUnixMs = b.o.Now().UnixMilli()
	case s.Due:
		s.Through = d.Through
	case found == nil && !l.hasMarks(d.Family):
		b.dropSuspicion(x, s)
		return
	default:
		s.Through = d.Through
		s.Where = nil
	}
	s.add(found)
	b.putSuspicion(x, s)
}

// advancePass records the end of a job of the regular pass, and reports whether the pass has left its family. The pass moves
// past what has failed twice, unless the whole repository is the cause.
func (b *Backups) advancePass(x *metastore.Tx, j *jobs.Job, d *scrubJob, state []byte, finished bool) (familyEnded bool) {
	l := b.list(j.Repository)
	now := b.o.Now().UnixMilli()
	p := l.pass
	plan := &metav1.ScrubPlan{}
	planned := proto.Unmarshal(state, plan) == nil && len(state) > 0
	failed := j.Outcome == jobs.Failed && !j.Restored
	retried := p.Error != "" && p.PausedUnixMs != 0
	trouble, _ := b.o.Jobs.Repositories.Trouble(j.Repository)
	skipped := ""

	switch {
	case finished:
	case failed && retried && (planned || trouble == ""):
		skipped = events.Shorten(j.Error, textMax)
		b.record(x, j.Repository, "failed", events.Warning, "The scrub of repository %s cannot read backups of %s, and skips them until its next pass: %s.",
			j.Repository, j.Parts[0].Volume, j.Error)
	default:
		if failed && !retried {
			b.record(x, j.Repository, "failed", events.Warning, "The scrub of repository %s failed, and will be retried: %s.", j.Repository, j.Error)
		}
		if failed {
			p.Error = events.Shorten(j.Error, textMax)
		}
		p.PausedUnixMs = now
		b.putPass(x, j.Repository, p)
		return false
	}

	p = pass{StartedUnixMs: p.StartedUnixMs, FinishedUnixMs: p.FinishedUnixMs, Family: d.Family, Slice: plan.GetNextSlice(), Share: plan.GetShare(), Error: skipped}
	if p.Slice == 0 {
		p.Family += "-" // sorts directly after the family
		p.Share = 0
		if !slices.ContainsFunc(slices.Collect(maps.Keys(l.chains)), func(f string) bool { return f > d.Family }) {
			p.FinishedUnixMs = now
		}
	}
	b.putPass(x, j.Repository, p)
	return p.Slice == 0
}

func (b *Backups) describeScrub(m *metav1.Repository) {
	r, err := b.o.Jobs.Repositories.Find(m.GetName())
	if err != nil {
		return
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	l := b.list(r.Name)
	_, done, _ := l.position()
	m.Scrub = &metav1.RepositoryScrub{
		Days: scrubDays(r), Percent: uint32(100 * done), FinishedUnixMs: l.pass.FinishedUnixMs, Error: l.pass.Error, DamagedBackups: uint64(len(l.damaged)),
	}
}

package backups

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// textMax limits the error texts in records, in bytes.
const textMax = 800

// backupJob is the data of a backup job.
type backupJob struct {
	Full      bool `json:"full,omitempty"`
	Scheduled bool `json:"scheduled,omitempty"`
	// Parts are in the order of the job's parts.
	Parts []backupPart `json:"parts"`
}

// backupPart is one volume of a backup job. Parent and Base are set when the job is prepared.
type backupPart struct {
	member
	// Base is the cut of a snapshot with the content of the parent, or 0.
	Base uint64 `json:"base,omitempty"`
}

// encode returns the data of a job.
func encode[T backupJob | verifyJob | scrubJob | pruneJob](d T) json.RawMessage {
	data, err := json.Marshal(d)
	if err != nil {
		panic(err) // these types have only strings and numbers
	}
	return data
}

// decode reads the data of a job.
func decode[T backupJob | verifyJob | scrubJob | pruneJob](j *jobs.Job) (d T, err error) {
	if err := json.Unmarshal(j.Data, &d); err != nil {
		return d, fmt.Errorf("the record of job %d is damaged: %w", j.ID, err)
	}
	return d, nil
}

// backup returns the backup that the job is making.
func (d *backupJob) backup(j *jobs.Job) *backup {
	r := &backup{Repository: j.Repository, ID: j.Backup, Scheduled: d.Scheduled}
	for i := range d.Parts {
		r.Members = append(r.Members, d.Parts[i].member)
	}
	return r
}

// readable returns a snapshot of the named volume for a worker, or why it cannot be backed up. The caller holds the turn
// or the lock.
func (b *Backups) readable(version layout.Base, name string) (*metav1.VolumeVersion, error) {
	v := b.o.Catalog.Volumes.Record(version.Volume)
	r := b.snapshot(version)
	if v == nil || r == nil {
		return nil, apierr.New(apierr.Precondition, "a snapshot of volume %q was deleted during the backup: start another backup", name)
	}
	if err := b.o.Catalog.Admit(v, catalog.OpReadBackup); err != nil {
		return nil, err
	}
	switch {
	case len(r.Lost) > 0:
		return nil, apierr.New(apierr.Precondition, "snapshot %s@%s has lost blocks, and cannot be backed up: restore an earlier backup, or overwrite "+
			"the lost blocks of the volume (see ashlar volume show %[1]s) and start another backup", v.Name, r.Name)
	case snapshots.Truncated(r.Size, r.DataEnd):
		return nil, apierr.New(apierr.Precondition, "snapshot %s@%s has data beyond its size, which a backup would lack: enlarge the volume "+
			"(ashlar volume resize %[1]s --size %[3]dKiB), and start another backup", v.Name, r.Name, r.DataEnd>>10)
	}
	return direct.VersionMessage(r.Map(&snapshots.Volume{Map: v.Content().Map}), r.Cut), nil
}

// prepareBackup chooses the parents and bases. The earlier jobs of the volumes have ended by now.
func (b *Backups) prepareBackup(ctx context.Context, j *jobs.Job) error {
	return b.update(ctx, func(x *metastore.Tx) error {
		j = b.o.Jobs.Job(j.ID)
		if j == nil {
			return nil
		}
		d, err := decode[backupJob](j)
		if err != nil {
			return err
		}
		repository, err := b.o.Jobs.Repositories.FindWritable(j.Repository)
		if err != nil {
			return err
		}
		was := slices.Clone(d.Parts)
		for i := range d.Parts {
			p := &d.Parts[i]
			if _, err := b.readable(p.Source, p.Volume); err != nil {
				return err
			}
			p.Parent = (Ref{})
			p.Base = 0
			if d.Full {
				continue
			}
			m := b.parent(repository.Name, repository.ID, b.o.Catalog.Volumes.Record(p.Source.Volume))
			p.Parent = m.Backup
			if m.Cut <= p.Source.Version {
				p.Base = m.Cut
			}
		}
		x.Apply(func() { b.setReadsLocked(j.ID, was, d.Parts) })
		return b.o.Jobs.Change(x, j.ID, func(next *jobs.Job) { next.Data = encode(d) })
	})
}

func (b *Backups) backupSpec(_ context.Context, c jobs.Claim) (*metav1.WorkSpec, error) {
	d, err := decode[backupJob](c.Job)
	if err != nil {
		return nil, err
	}
	p := &d.Parts[c.Part]
	work := &metav1.BackupWork{Backup: d.backup(c.Job).messages(b.cluster, func(m *member) bool { return m.Family == p.Family })[0]}
	b.mu.RLock()
	defer b.mu.RUnlock()
	if first := b.mu.salvages[p.Family].First; first <= c.Job.Backup {
		work.Backup.AfterSalvage = first
	}
	work.Backup.IntervalSeconds = b.intervalSeconds(c.Job.Repository, &p.member)
	if work.Snapshot, err = b.readable(p.Source, p.Volume); err == nil && p.Base != 0 {
		work.Base, err = b.readable(layout.Base{Volume: p.Source.Volume, Version: p.Base}, p.Volume)
	}
	if err != nil {
		return nil, err
	}
	return &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: work}}, nil
}

// endBackup lists a finished backup, or deletes what any other has left behind.
func (b *Backups) endBackup(ctx context.Context, j *jobs.Job, results []*metav1.WorkResult) error {
	d, err := decode[backupJob](j)
	if err != nil {
		return err
	}
	if err := b.suspectParents(ctx, j, &d); err != nil {
		return err
	}
	r := d.backup(j)
	if j.Outcome == jobs.Done && !b.fill(r, results) {
		err := b.update(ctx, func(x *metastore.Tx) error {
			b.o.Jobs.Fail(x, j.ID, "a worker has reported another backup than the one that it was asked for")
			return nil
		})
		if err != nil {
			return err
		}
	}
	return b.update(ctx, func(x *metastore.Tx) error {
		j := b.o.Jobs.Job(j.ID)
		switch {
		case j == nil:
			return nil
		case j.Outcome == jobs.Done:
			r.Era = b.o.Era
			b.put(x, r)
		case j.Prepared && !j.Restored:
			b.put(x, b.deletion(x, r, 0))
		}
		b.recordOutcome(x, j, &d)
		b.o.Jobs.Close(x, j.ID)
		x.Apply(func() {
			b.setReadsLocked(j.ID, d.Parts, nil)
			b.wake()
		})
		return nil
	})
}

// fill completes a backup with what its manifests say. It returns false if a result is for another backup.
func (b *Backups) fill(r *backup, results []*metav1.WorkResult) bool {
	for i := range r.Members {
		m := &r.Members[i]
		found := results[i].GetBackups()
		if len(found) != 1 || RefOf(found[0].GetRef()) != (Ref{b.cluster, m.Family, r.ID}) {
			return false
		}
		source := m.Source
		*m = memberOf(found[0])
		m.Source = source
	}
	return true
}

// recordOutcome updates the families of a job, and records an event unless it is routine.
func (b *Backups) recordOutcome(x *metastore.Tx, j *jobs.Job, d *backupJob) {
	l := b.list(j.Repository)
	cut := d.Parts[0].Source.Version
	before := l.family(d.Parts[0].Family).Failure
	text := events.Shorten(j.Error, textMax)
	for i := range d.Parts {
		f := l.family(d.Parts[i].Family)
		switch {
		case j.Outcome == jobs.Done:
			f.Failure = failure{}
			f.Highest = max(f.Highest, cut)
		case j.Outcome == jobs.Failed && !j.Restored:
			f.Failure = failure{Count: f.Failure.Count + 1, Text: text, Kind: j.Failure, Cut: cut, Scheduled: d.Scheduled || f.Failure.Scheduled, UnixMs: b.o.Now().UnixMilli()}
		}
		if d.Scheduled && j.Outcome != jobs.Failed {
			f.Handled = cut
		}
		b.putFamily(x, f)
	}
	what := fmt.Sprintf("Backup %s of %s to repository %s", j.Backup, format.Few(d.backup(j).volumes(), namesMax), j.Repository)
	switch {
	case j.Outcome == jobs.Failed && (!d.Scheduled || before.Count == 0 || before.Kind != j.Failure):
		b.record(x, j.Repository, "failed", events.Warning, "%s failed: %s.", what, text)
	case j.Outcome == jobs.Canceled:
		b.record(x, j.Repository, "canceled", events.Info, "%s was canceled.", what)
	case j.Outcome == jobs.Done && before.Count > 0:
		b.record(x, j.Repository, "finished", events.Info, "%s finished. Failed attempts before it: %d.", what, before.Count)
	case j.Outcome == jobs.Done && !d.Scheduled:
		b.record(x, j.Repository, "finished", events.Info, "%s finished.", what)
	}
}

// record records an event about a repository once x is committed.
func (b *Backups) record(x *metastore.Tx, repository, action string, severity events.Severity, format string, args ...any) {
	x.Apply(func() {
		b.o.Record(events.Event{Kind: events.Backup, Action: action, Severity: severity, Subject: repository, Text: fmt.Sprintf(format, args...)})
	})
}

// namesMax bounds the names that a message lists.
const namesMax = 8

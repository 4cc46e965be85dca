package restores

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// retryMax bounds the delay before a backup whose job has failed is tried again. The delay doubles with each failure.
const retryMax = 15 * time.Minute

// startApply starts the job that gives a standby the content of a backup. group has all volumes of the backup. skipped is
// why one of them could not join the standby.
func (m *Manager) startApply(ctx context.Context, s *standby, group []*metav1.VolumeBackup) (skipped, err error) {
	err = m.change(ctx, s, func(x *metastore.Tx, next *standby, volumes []*catalog.VolumeRecord) error {
		if s.crossesSalvage(group) {
			m.keepBeforeSalvage(x, s)
		}

		// A volume that cannot join does not stop the others from following.
		if s.Whole {
			var joined []*catalog.VolumeRecord
			if joined, skipped = m.planJoining(next, group); skipped == nil {
				volumes = append(volumes, joined...)
				if err := m.addMembers(x, next, joined); err != nil {
					return err
				}
			}
		}

		j := jobs.Job{Kind: kindStandby, Repository: s.Repository, Backup: group[0].GetRef().GetId(), Data: encode(progress{})}
		for i, v := range volumes {
			b := backupOf(group, next.Members[i].Family)
			if b.GetLogicalBlock() != v.LogicalBlock {
				return apierr.New(apierr.Precondition, "volume %q has blocks of %d bytes, but its backup has blocks of %d bytes", v.Name, v.LogicalBlock, b.GetLogicalBlock())
			}
			p := part{Backup: backups.RefOf(b.GetRef()), Name: b.GetVolume(), Size: b.GetSize(), Salvage: v.Salvage.Number}
			p.Sequence, p.TakenUnixMs = b.GetSequence(), b.GetTakenUnixMs()
			j.Parts = append(j.Parts, jobs.Part{Volume: v.Name, VolumeID: v.ID, Key: "standby " + v.ID.String(), Data: encode(p)})
		}

		started, err := m.o.Jobs.Start(x, j)
		if err == nil {
			next.Job = started.ID
		}
		return err
	})
	return skipped, err
}

// planJoining returns the records for the volumes of a group that belong to no standby. The caller holds the turn.
func (m *Manager) planJoining(s *standby, group []*metav1.VolumeBackup) ([]*catalog.VolumeRecord, error) {
	var specs []catalog.InboundSpec
	var all []string
	var err error
	for _, b := range group {
		all = append(all, b.GetVolume())
		if s.member(b.GetRef().GetFamily()) != nil || err != nil {
			continue
		}

		var spec catalog.InboundSpec
		spec, err = m.specOf(b, b.GetVolume(), s.Pool, true)
		switch v := m.volumes.WithIdentity(spec.NAA); {
		case v == nil || v.Trash != nil:
			specs = append(specs, spec)
		case m.records.standbys[v.Clone.Inbound.Owner] == nil:
			err = apierr.New(apierr.Exists, "volume %q exists in this cluster, and is not a standby volume", v.Name)
		}
	}

	var volumes []*catalog.VolumeRecord
	if err == nil {
		volumes, err = m.volumes.Plan(snapshots.InboundStandby, specs)
	}
	if err != nil {
		return nil, apierr.New(apierr.Precondition, "the backups have a volume that this standby lacks: %v. To include it, run %s", err, createCommand(s.source, all))
	}
	return volumes, nil
}

// fromJob returns the standby of a job that may continue, and its volumes. The caller holds the turn or the lock.
func (m *Manager) fromJob(j *jobs.Job) (*standby, []*catalog.VolumeRecord, error) {
	s := m.standbyOf(j)
	if s == nil || s.Promoting != "" || len(s.Members) != len(j.Parts) {
		return nil, nil, apierr.New(apierr.Precondition, "the standby was promoted, changed or deleted")
	}

	volumes, err := m.allWritten(j)
	rollingBack := func(v *catalog.VolumeRecord) bool { return v.Clone.Work.Kind == snapshots.WorkRollback }
	if err == nil && slices.ContainsFunc(volumes, rollingBack) {
		err = jobs.Wait("the rollback of an interrupted promotion has not finished")
	}
	return s, volumes, err
}

// standbyOf returns the standby that has started a job, or nil. The caller holds the turn or the lock.
func (m *Manager) standbyOf(j *jobs.Job) *standby {
	for _, s := range m.records.standbys {
		if s.Job == j.ID {
			return s
		}
	}
	return nil
}

// prepareApply gives the volumes the size of the backup, and makes sure that a snapshot has their current content.
func (m *Manager) prepareApply(ctx context.Context, j *jobs.Job) error {
	volumes, err := m.open(ctx, j)
	if err == nil {
		volumes, err = m.fenced(ctx, volumes)
	}
	if err != nil {
		return err
	}

	// open has changed the parts. unknown are the volumes that are not empty, and whose content is in no snapshot.
	j = m.o.Jobs.Job(j.ID)
	sizes := map[*catalog.VolumeRecord]int64{}
	var unknown []*catalog.VolumeRecord
	for i, v := range volumes {
		p := decode[part](j.Parts[i].Data)
		sizes[v] = int64(p.Size)
		if p.Current == 0 && !p.Empty {
			unknown = append(unknown, v)
		}
	}

	var s *standby
	if err := m.read(func() (err error) { s, _, err = m.fromJob(j); return err }); err != nil {
		return err
	}

	// The flag is stored before the first write (invariant 6). A volume that shrinks is zeroed beyond its new size first.
	err = each(ctx, volumes, func(ctx context.Context, v *catalog.VolumeRecord) error {
		if flag := max(v.Clone.Inbound.FlagNumber, s.Superseding); flag != 0 {
			if err := m.volumes.StoreFlag(ctx, v, snapshots.InboundFlag{Number: flag}); err != nil {
				return err
			}
		}
		return m.o.Catalog.Clones.Trim(ctx, v.ID, v.Access, sizes[v])
	})
	if err == nil {
		err = m.resize(ctx, j)
	}
	if err != nil || len(unknown) == 0 {
		return err
	}

	cut, err := m.takeSnapshot(ctx, unknown, "standby-incomplete", snapshots.StandbyCall)
	if err != nil {
		return err
	}
	return m.update(ctx, func(x *metastore.Tx) error {
		return m.changeParts(x, j, func(_ int, p *part) {
			if p.Current == 0 && !p.Empty {
				p.Current = cut
			}
		})
	})
}

// changeParts adds a change of a job's parts to x, and records that the job is opened.
func (m *Manager) changeParts(x *metastore.Tx, j *jobs.Job, f func(int, *part)) error {
	return m.o.Jobs.Change(x, j.ID, func(j *jobs.Job) {
		j.Data = encode(progress{Opened: true})
		j.Parts = slices.Clone(j.Parts)
		for i := range j.Parts {
			p := decode[part](j.Parts[i].Data)
			f(i, &p)
			j.Parts[i].Data = encode(p)
		}
	})
}

// open records, once for each job, that the volumes are about to change. It fences those that an earlier job may still
// write to.
func (m *Manager) open(ctx context.Context, j *jobs.Job) (volumes []*catalog.VolumeRecord, err error) {
	err = m.update(ctx, func(x *metastore.Tx) error {
		var s *standby
		if s, volumes, err = m.fromJob(j); err != nil || decode[progress](m.o.Jobs.Job(j.ID).Data).Opened {
			return err
		}

		next := s.clone()
		if s.FlagNumber != 0 { // a promotion was abandoned, and may have flagged some volumes complete
			next.Superseding = m.o.Catalog.Snapshots.Number(x)
			next.FlagNumber = 0
		}

		err := m.changeParts(x, j, func(i int, p *part) {
			b := &next.Members[i]
			v := volumes[i]

			// A snapshot stands in for its backup only if no salvage can have changed it.
			base := b.Applied
			if base.Backup.ID == "" {
				base = b.Base
			}
			if r := m.snapshot(v.ID, base.Cut); r != nil && len(r.Lost) == 0 && base.Salvage == v.Salvage.Number {
				p.Base, p.BaseBackup = base.Cut, base.Backup
			}

			// The content is known only if the volume is clean (invariant 4), and is not about to be trimmed.
			last := m.snapshot(v.ID, b.Applied.Cut)
			ownsLast := last != nil && v.Clone.Inbound.Owns(last)
			shrinks := int64(p.Size) < v.Size
			switch {
			case b.clean(v) && b.Applied.Cut == 0:
				p.Empty = true
			case b.clean(v) && ownsLast && !shrinks:
				p.Current = b.Applied.Cut
			default:
				m.volumes.Fence(x, v)
			}
			b.CleanAt = 0
		})
		m.put(x, next)
		return err
	})
	return volumes, err
}

// updateSizes is update for a change that may enlarge volumes.
func (m *Manager) updateSizes(ctx context.Context, change func(*metastore.Tx) error) error {
	return m.o.Catalog.Describer.Growing(ctx, func() error { return m.update(ctx, change) })
}

// resize gives the volumes of a job the sizes in the backup.
func (m *Manager) resize(ctx context.Context, j *jobs.Job) error {
	return m.updateSizes(ctx, func(x *metastore.Tx) error {
		_, volumes, err := m.fromJob(j)
		for i, v := range volumes {
			size := decode[part](j.Parts[i].Data).Size
			if int64(size) == v.Size && v.DataEnd == 0 {
				continue
			}
			next, err := m.volumes.Resized(v, size)
			if err != nil {
				return err
			}
			m.volumes.Put(x, next)
		}
		return err
	})
}

// endApply records the backup that a job has applied, or why it has not. The volumes of a job that has failed stay as they
// are: the next job or the promotion corrects them.
func (m *Manager) endApply(ctx context.Context, j *jobs.Job, _ []*metav1.WorkResult) error {
	if j.Outcome == jobs.Done && !j.Restored {
		err := m.commit(ctx, j)
		why := new(apierr.Error)
		if !errors.As(err, &why) {
			return err
		}
		if err := m.fail(ctx, j, why.Text); err != nil {
			return err
		}
		j = m.o.Jobs.Job(j.ID)
	}

	return m.update(ctx, func(x *metastore.Tx) error {
		m.o.Jobs.Close(x, j.ID)
		if s := m.standbyOf(j); s != nil {
			known := false
			m.noteUnlocked(s.ID, func(st *status) { _, known = st.failed[j.Backup] })
			if !known { // a retry of the backup would report the same damage again
				m.reportDamage(x, j)
			}

			next := s.clone()
			next.Job = 0
			m.put(x, next)
			x.Apply(func() { m.noteFailure(next, j) })
		}
		return nil
	})
}

// noteFailure delays the next attempt to apply the backup of a job. The caller holds the lock.
func (m *Manager) noteFailure(s *standby, j *jobs.Job) {
	if j.Restored || s.Promoting != "" {
		return
	}
	m.note(s.ID, func(st *status) {
		maps.DeleteFunc(st.failed, func(_ string, at time.Time) bool { return time.Since(at) > retryMax })
		st.failed[j.Backup] = time.Now().Add(min(m.o.PollEvery<<min(st.failures, 16), retryMax))

		// A backup that was pruned has a successor, so that is no reason for an alarm unless it happens again.
		st.failures++
		prunedOnce := j.Failure == metav1.FailureKind_FAILURE_KIND_GONE && st.failures <= 1
		if j.Outcome == jobs.Failed && !prunedOnce {
			st.jobError = "cannot apply backup " + j.Backup + ": " + j.Error
			m.o.Log.Warn("standby cannot apply a backup", zap.String("volumes", m.label(s)), zap.String("backup", j.Backup), zap.String("error", j.Error))
		}
	})
}

// commit takes the snapshot of a backup that a job has applied. An *apierr.Error means that it never can.
func (m *Manager) commit(ctx context.Context, j *jobs.Job) error {
	if err := m.read(func() error { _, _, err := m.fromJob(j); return err }); err != nil {
		return err
	}

	// The fence comes first, so no late write of the job changes a volume after its snapshot (invariant 2).
	fenced, err := m.fenceWrites(ctx, j)
	if err != nil {
		return err
	}
	cut, err := m.takeSnapshot(ctx, fenced, "standby-"+j.Backup, snapshots.StandbyCall)
	if err != nil {
		return err
	}

	// All members get the new snapshot in one transaction (invariant 3). The older one is dropped later, as garbage.
	return m.update(ctx, func(x *metastore.Tx) error {
		s, volumes, err := m.fromJob(j)
		if err != nil {
			return err
		}

		next := s.clone()
		renamed := map[string]bool{}
		then := x.Then()
		for i, v := range volumes {
			b, p := &next.Members[i], decode[part](j.Parts[i].Data)
			m.follow(x, v, b, p.Name, renamed)
			if b.Applied.Backup.ID == "" && v.Clone.Inbound.FlagNumber != 0 {
				m.recordOrigin(then, s.Repository, v.ID, p.Backup, 0) // frees the base of the backups from before the failback
			}
			b.Applied = applied{Cut: cut, Backup: p.Backup, Sequence: p.Sequence, TakenUnixMs: p.TakenUnixMs, Salvage: p.Salvage}
			b.Base = applied{}
			b.CleanAt = fenced[i].Access
		}

		next.Job = 0
		m.put(x, next)
		m.o.Jobs.Close(x, j.ID)

		x.Apply(func() {
			m.note(s.ID, func(st *status) {
				newerFailed := slices.ContainsFunc(slices.Collect(maps.Keys(st.failed)), func(id string) bool { return id > j.Backup })
				if !newerFailed {
					st.jobError = ""
					st.failures = 0
				}
			})
		})
		return nil
	})
}

// follow adds to x what a backup changes in a volume's record. The volume follows the renaming of its source if it had the
// same name and the new one is free. It no longer needs to be accepted, because its content has been replaced.
func (m *Manager) follow(x *metastore.Tx, v *catalog.VolumeRecord, b *member, name string, renamed map[string]bool) {
	next := *v
	_, err := m.volumes.Named(name)
	free := err != nil && !renamed[name]
	if free && v.Name == b.Name && names.Volume(name) == nil {
		next.Name = name
		b.Name = name
		renamed[name] = true
	}

	next.Salvage.Withheld = false
	next.Clone.Work.Bytes = 0
	if next.Name != v.Name || v.Salvage.Withheld || v.Clone.Work.Bytes != 0 {
		m.volumes.Put(x, &next)
	}
}

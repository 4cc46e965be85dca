package restores

import (
	"context"
	"encoding/json"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// Another cluster may prune the backup that a restore reads. A restore of the latest backup then continues, in the same job:
//
//	fence ─► find the newest backup ─► resize ─► snapshot ─► compare the snapshot with that backup, and write what differs
//
// The job names the new backup and the snapshot in one transaction. So no worker takes a volume with data of the old
// backup for an empty one.

// restartRestore is the Kind.Restart of restores.
func restartRestore(j *jobs.Job, failure metav1.FailureKind) json.RawMessage {
	p := decode[progress](j.Data)
	if !p.Latest || failure != metav1.FailureKind_FAILURE_KIND_GONE {
		return nil
	}
	p.Pruned = true
	p.Opened = false
	return encode(p)
}

// prepareRestore switches a restore whose backup is gone to the newest one.
func (m *Manager) prepareRestore(ctx context.Context, j *jobs.Job) error {
	if !decode[progress](j.Data).Pruned {
		return nil
	}

	volumes, err := m.reopen(ctx, j)
	if err != nil {
		return err
	}
	group, err := m.successor(ctx, j)
	if err != nil {
		return err
	}
	if err := m.resizeRestored(ctx, j, volumes, group); err != nil {
		return err
	}
	cut, err := m.takeSnapshot(ctx, volumes, "restore-incomplete", snapshots.StandbyCall)
	if err != nil {
		return err
	}

	id := group[0].GetRef().GetId()
	return m.update(ctx, func(x *metastore.Tx) error {
		x.Apply(func() { m.reportSuccessor(j, nameList(volumes), "backup "+id) })
		return m.o.Jobs.Change(x, j.ID, func(next *jobs.Job) {
			state := decode[progress](next.Data)
			state.Pruned = false
			next.Data = encode(state)
			next.Backup = id
			for i := range next.Parts {
				p := decode[part](next.Parts[i].Data)
				p.Backup = backups.RefOf(group[i].GetRef())
				p.Current = cut
				next.Parts[i].Data = encode(p)
			}
		})
	})
}

// reopen fences the writes that a restore has made so far, and returns its volumes.
func (m *Manager) reopen(ctx context.Context, j *jobs.Job) (all []*catalog.VolumeRecord, err error) {
	err = m.update(ctx, func(x *metastore.Tx) error {
		p := decode[progress](j.Data)
		all, err = m.allWritten(j)
		if err != nil || p.Opened {
			return err
		}
		for _, v := range all {
			m.volumes.Fence(x, v)
		}
		p.Opened = true
		return m.o.Jobs.Change(x, j.ID, func(j *jobs.Job) { j.Data = encode(p) })
	})
	if err != nil {
		return nil, err
	}
	return m.fenced(ctx, all)
}

// successor returns the newest backup of all volumes of a job by the same cluster, in the order of the parts.
func (m *Manager) successor(ctx context.Context, j *jobs.Job) ([]*metav1.VolumeBackup, error) {
	first := decode[part](j.Parts[0].Data)
	from := source{Repository: j.Repository, Cluster: first.Backup.Cluster}
	state := decode[progress](j.Data)
	q := query{after: applied{Backup: first.Backup, Sequence: state.Sequence, TakenUnixMs: state.TakenUnixMs}}
	for _, p := range j.Parts {
		q.families = append(q.families, decode[part](p.Data).Backup.Family)
	}

	heads, err := m.scan(ctx, from.Repository, &metav1.ScanWork{Cluster: from.Cluster, Families: q.families, Newest: 1})
	var found []*metav1.VolumeBackup
	if err == nil {
		found, _, err = m.search(ctx, from, q, heads.GetBackups())
	}
	switch {
	case err != nil:
		return nil, jobs.Wait("backup %s was deleted, and the search for a newer one fails: %v", j.Backup, err)
	case found == nil:
		return nil, apierr.New(apierr.NotFound, "backup %s was deleted during the restore, and no newer one has all its volumes: see ashlar backup list --scan", j.Backup)
	}

	group := make([]*metav1.VolumeBackup, len(q.families))
	for i, family := range q.families {
		group[i] = backupOf(found, family)
	}
	return group, nil
}

// resizeRestored gives the fenced volumes of a restore the sizes in another backup.
func (m *Manager) resizeRestored(ctx context.Context, j *jobs.Job, volumes []*catalog.VolumeRecord, group []*metav1.VolumeBackup) error {
	err := each(ctx, volumes, func(ctx context.Context, v *catalog.VolumeRecord) error {
		return m.o.Catalog.Clones.Trim(ctx, v.ID, v.Access, int64(group[slices.Index(volumes, v)].GetSize()))
	})
	if err != nil {
		return err
	}
	return m.updateSizes(ctx, func(x *metastore.Tx) error {
		current, err := m.allWritten(j)
		for i, v := range current {
			if int64(group[i].GetSize()) == v.Size {
				continue
			}
			next, err := m.volumes.Resized(v, group[i].GetSize())
			if err != nil {
				return err
			}
			m.volumes.Put(x, next)
		}
		return err
	})
}

// reportSuccessor records that a job continues with another backup.
func (m *Manager) reportSuccessor(j *jobs.Job, volumes, successor string) {
	m.event("continued", "volume "+volumes, "Backup %s was deleted from repository %s while job %d was reading it. The transfer of %s continues with %s, "+
		"and downloads only what differs.", j.Backup, j.Repository, j.ID, volumes, successor)
}

// endStandbyJob is endApply, and reports a backup that was pruned. The next poll finds its successor.
func (m *Manager) endStandbyJob(ctx context.Context, j *jobs.Job, results []*metav1.WorkResult) error {
	if err := m.endApply(ctx, j, results); err != nil || j.Failure != metav1.FailureKind_FAILURE_KIND_GONE {
		return err
	}
	var volumes []*catalog.VolumeRecord
	for _, p := range j.Parts {
		volumes = append(volumes, &catalog.VolumeRecord{Name: p.Volume})
	}
	m.reportSuccessor(j, nameList(volumes), "the next backup")
	return nil
}

// newestSnapshot returns the last ready snapshot of a volume, or nil. The caller holds the turn or the lock.
func (m *Manager) newestSnapshot(v *catalog.VolumeRecord) (newest *snapshots.Record) {
	for _, r := range m.o.Catalog.Snapshots.Records(v.ID) {
		if r.State == snapshots.Ready && (newest == nil || r.Cut > newest.Cut) {
			newest = r
		}
	}
	return newest
}

// restoreProtection keeps the newest snapshot of a volume while it is being restored. The others are deleted as unused.
func (m *Manager) restoreProtection(r *snapshots.Record) snapshots.Protection {
	v := m.volumes.Get(r.Volume)
	if v == nil || v.Clone.Inbound.Kind != snapshots.InboundRestore {
		return snapshots.Protection{}
	}
	newest := m.newestSnapshot(v)
	return snapshots.Protection{Retain: newest != nil && newest.Cut == r.Cut}
}

// traceContinued takes a last snapshot of restored volumes that have one. A salvage recognizes a replica that lacks the end
// of a restore by its highest snapshot number, and the earlier snapshot has raised that before the last writes.
func (m *Manager) traceContinued(ctx context.Context, volumes []*catalog.VolumeRecord) error {
	m.w.RLock()
	continued := slices.ContainsFunc(volumes, func(v *catalog.VolumeRecord) bool { return m.newestSnapshot(v) != nil })
	m.w.RUnlock()
	if !continued {
		return nil
	}
	_, err := m.takeSnapshot(ctx, volumes, "restore-complete", snapshots.StandbyCall)
	return err
}

// replacement returns what the copysets of a restored volume have seen after its last write. The caller holds the turn.
func (m *Manager) replacement(v *catalog.VolumeRecord) snapshots.Replacement {
	if r := m.newestSnapshot(v); r != nil {
		return snapshots.Replacement{Number: r.Cut, Ranges: r.Ranges}
	}
	return snapshots.Imported(v.Content().Map)
}

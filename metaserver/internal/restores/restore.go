package restores

import (
	"context"
	"errors"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// Request asks for a restore.
type Request struct {
	// Backups are some or all volumes of one backup, with Repository set.
	Backups []*metav1.VolumeBackup
	// Names has a name for each volume. If it is empty, the volumes get the names in the backup, followed by Suffix.
	Names  []string
	Suffix string
	// Pool is empty for the pool in the backup or, if that does not exist, the default pool.
	Pool         string
	KeepIdentity bool
	// Latest means that the user has asked for the latest backup, so a newer one may replace it if it is pruned.
	Latest bool
	// AsOfUnixMs, if not 0, is the time as of which the backups were selected.
	AsOfUnixMs int64
	// ZeroLost keeps a volume whose backup is damaged.
	ZeroLost bool
	// Revival brings back the settings of the volumes. It may be nil, and needs KeepIdentity.
	Revival *backups.Revival
	// Call identifies the call. It may be empty.
	Call string
}

// Check returns the error that Restore would return, if any.
func (m *Manager) Check(q Request) error {
	return m.read(func() error {
		_, err := m.planRestore(&q)
		return err
	})
}

// names returns the name of the volume for each backup.
func (q *Request) names() ([]string, error) {
	var sources, suffixed []string
	for _, b := range q.Backups {
		sources, suffixed = append(sources, b.GetVolume()), append(suffixed, b.GetVolume()+q.Suffix)
	}
	switch n := len(sources); {
	case n == 0 || n > groupMax:
		return nil, apierr.New(apierr.Invalid, "a restore needs 1 to %d volumes, not %d", groupMax, n)
	case len(q.Names) == 0:
		return suffixed, nil
	case q.Suffix != "":
		return nil, apierr.New(apierr.Invalid, "specify either new names or a suffix, not both")
	case len(q.Names) != n:
		return nil, apierr.New(apierr.Invalid, "specify one name for each volume of the backup (%s), or select a single volume as VOLUME@ID", strings.Join(sources, ","))
	}
	return q.Names, nil
}

// specsOf describes the new volumes. The caller holds the turn or the lock.
func (m *Manager) specsOf(q *Request) (specs []catalog.InboundSpec, err error) {
	names, err := q.names()
	for i, name := range names {
		if v, err := m.volumes.Named(name); err == nil {
			return nil, apierr.New(apierr.Exists, "volume %q already exists: choose another name with --to or --suffix, or restore in place with --into", v.Name)
		}
		spec, err := m.specOf(q.Backups[i], name, q.Pool, q.KeepIdentity)
		if err != nil {
			return nil, err
		}
		specs = append(specs, spec)
	}
	return specs, err
}

// planRestore returns the records of the new volumes. The caller holds the turn or the lock.
func (m *Manager) planRestore(q *Request) ([]*catalog.VolumeRecord, error) {
	specs, err := m.specsOf(q)
	if err != nil {
		return nil, err
	}
	return m.volumes.Plan(snapshots.InboundRestore, specs)
}

// Restore creates volumes, and starts the job that fills them.
func (m *Manager) Restore(ctx context.Context, q Request) (*metav1.Job, error) {
	var id uint64
	err := m.update(ctx, func(x *metastore.Tx) error {
		if j := m.o.Jobs.ByCall(q.Call); q.Call != "" && j != nil { // an earlier attempt of the call has started it
			id = j.GetId()
			return nil
		}

		volumes, err := m.planRestore(&q)
		if err != nil {
			return err
		}

		j := jobs.Job{
			Kind: kindRestore, Repository: q.Backups[0].GetRepository(), Backup: q.Backups[0].GetRef().GetId(), Call: q.Call,
			Data: encode(progress{
				Identity: q.KeepIdentity, Latest: q.Latest, AsOfUnixMs: q.AsOfUnixMs,
				Sequence: q.Backups[0].GetSequence(), TakenUnixMs: q.Backups[0].GetTakenUnixMs(),
			}),
			SkipDamage: true, ZeroLost: q.ZeroLost,
		}
		for i, v := range volumes {
			q.Revival.Prepare(v, q.Backups[i].GetVolume())
			if err := m.volumes.Add(x, v, snapshots.Inbound{Kind: snapshots.InboundRestore}); err != nil {
				return err
			}
			j.Parts = append(j.Parts, jobs.Part{Volume: v.Name, VolumeID: v.ID, Data: encode(part{Backup: backups.RefOf(q.Backups[i].GetRef())})})
		}

		started, err := m.o.Jobs.Start(x, j)
		if err == nil {
			id = started.ID
			m.o.Backups.RestoreSchedules(x, q.Revival, volumes)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return m.o.Jobs.Show(id)
}

// endRestore makes the volumes of a restore usable, or deletes them.
func (m *Manager) endRestore(ctx context.Context, j *jobs.Job, _ []*metav1.WorkResult) error {
	// The outcome of a job from restored metadata proves nothing. abandon decides by what the copysets hold.
	if found := m.o.Jobs.Findings(j); slices.ContainsFunc(found.Damage, isDamage) && !j.Restored {
		return m.endDamaged(ctx, j, found)
	}
	if j.Outcome != jobs.Done || j.Restored {
		return m.abandon(ctx, j)
	}

	err := m.complete(ctx, j)
	if why := new(apierr.Error); errors.As(err, &why) {
		if err = m.fail(ctx, j, why.Text); err == nil {
			return m.abandon(ctx, j)
		}
	}
	return err
}

// fail turns a job's success into a failure.
func (m *Manager) fail(ctx context.Context, j *jobs.Job, why string) error {
	return m.update(ctx, func(x *metastore.Tx) error {
		m.o.Jobs.Fail(x, j.ID, why)
		return nil
	})
}

// complete makes the volumes of a restore usable. An *apierr.Error means that they never can be.
func (m *Manager) complete(ctx context.Context, j *jobs.Job) error {
	volumes, err := m.fenceWrites(ctx, j)
	if err != nil {
		return err
	}

	// A volume that keeps its identity continues the history of its backup.
	err = m.update(ctx, func(x *metastore.Tx) error {
		if _, err := m.allWritten(j); err != nil || !decode[progress](j.Data).Identity {
			return err
		}
		for _, p := range j.Parts {
			m.recordOrigin(x, j.Repository, p.VolumeID, decode[part](p.Data).Backup, 0)
		}
		return nil
	})
	if err != nil {
		return err
	}

	// The copysets learn of the end before hosts can write, so no metadata restore deletes a volume that was used.
	if err := m.traceRestored(ctx, volumes); err != nil {
		return err
	}

	err = m.update(ctx, func(x *metastore.Tx) error {
		volumes, err := m.allWritten(j)
		for _, v := range volumes {
			m.releaseRestored(x, v)
		}
		if err == nil {
			m.o.Jobs.Revise(x, j.ID, j.Failure, j.Error)
			m.o.Jobs.Close(x, j.ID)
		}
		return err
	})
	if err == nil {
		names := nameList(volumes)
		m.event("restored", "volume "+names, "Restored %s from backup %s in repository %s.", names, j.Backup, j.Repository)
	}
	return err
}

// traceRestored stores the end of a restore in the copysets, for a later salvage or metadata restore.
func (m *Manager) traceRestored(ctx context.Context, volumes []*catalog.VolumeRecord) error {
	if err := m.traceContinued(ctx, volumes); err != nil {
		return err
	}
	err := each(ctx, volumes, func(ctx context.Context, v *catalog.VolumeRecord) error {
		return m.o.Catalog.Clones.Imports.Trace(ctx, v.Content().Map)
	})
	if err != nil {
		return err
	}
	return m.flagComplete(ctx, volumes)
}

// releaseRestored adds to x that a volume becomes usable after traceRestored.
func (m *Manager) releaseRestored(x *metastore.Tx, v *catalog.VolumeRecord) {
	next := *v
	next.Clone.EndInbound()
	next.Clone.Replaced = m.replacement(v)
	m.volumes.Put(x, &next)
}

// abandon deletes the volumes of a restore that has not succeeded.
//
// After a metadata restore, their flags may show that it has. The volumes with the flag are usable by then. The others of
// the group are complete too, and become usable here.
func (m *Manager) abandon(ctx context.Context, j *jobs.Job) error {
	var left []*catalog.VolumeRecord
	succeeded := false
	err := m.update(ctx, func(x *metastore.Tx) (err error) {
		if left, succeeded, err = m.leftOf(j); err != nil || succeeded {
			return err
		}
		for _, v := range left {
			if err := m.volumes.Discard(x, v); err != nil {
				return jobs.Wait("%v", err)
			}
		}
		m.o.Jobs.Close(x, j.ID)
		return nil
	})
	if err != nil || !succeeded {
		return err
	}

	// The restore had succeeded. The volumes are checked again, because the turn was released in between.
	if err := m.traceRestored(ctx, left); err != nil {
		return err
	}
	return m.update(ctx, func(x *metastore.Tx) error {
		left, succeeded, err := m.leftOf(j)
		if err != nil || !succeeded {
			return jobs.Wait("a volume of the restore has changed")
		}
		for _, v := range left {
			m.releaseRestored(x, v)
		}
		m.o.Jobs.Close(x, j.ID)
		return nil
	})
}

// leftOf returns the volumes of a restore that are still inbound, and whether they are known to be complete. The caller
// holds the turn.
func (m *Manager) leftOf(j *jobs.Job) (left []*catalog.VolumeRecord, complete bool, err error) {
	for _, p := range j.Parts {
		switch v := m.volumes.Get(p.VolumeID); {
		case v == nil:
		case v.Restore.Pending != "":
			return nil, false, jobs.Wait("volume %q is being compared with its copysets after a metadata restore", v.Name)
		case v.Clone.Inbound.Kind == snapshots.InboundRestore || v.NeedsConfirmation == catalog.ConfirmDeleted:
			left = append(left, v)
		default:
			complete = true // it is usable, so the job had written all volumes
		}
	}

	damaged := func(v *catalog.VolumeRecord) bool {
		return v.Salvage.Number != 0 || v.NeedsConfirmation == catalog.ConfirmDeleted
	}
	return left, complete && !slices.ContainsFunc(left, damaged), nil
}

// nameList returns the sorted names of volumes, as the commands take them.
func nameList(volumes []*catalog.VolumeRecord) string { return strings.Join(sortedNames(volumes), ",") }

func sortedNames(volumes []*catalog.VolumeRecord) (names []string) {
	for _, v := range volumes {
		names = append(names, v.Name)
	}
	slices.Sort(names)
	return names
}

package restores

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// origins returns the backups of a request as the sources of fills, and a check that they still exist. That needs the turn or
// the lock.
func (m *Manager) origins(q *Request) (all []snapshots.Origin, check func() error, err error) {
	repository, err := m.o.Jobs.Repositories.Find(q.Backups[0].GetRepository())
	if err != nil {
		return nil, nil, err
	}
	for _, b := range q.Backups {
		ref := b.GetRef()
		all = append(all, snapshots.Origin{Name: b.GetVolume() + "@" + ref.GetId(), Size: int64(b.GetSize()), Fill: &snapshots.Fill{
			StartedUnixMs: time.Now().UnixMilli(), Bytes: min(b.GetDataBytes(), b.GetSize()),
			Backup: &snapshots.BackupSource{
				RepositoryID: repository.ID, Repository: repository.Name, Cluster: ref.GetCluster(), Family: ref.GetFamily(), ID: ref.GetId(), AsOfUnixMs: q.AsOfUnixMs,
			},
		}})
	}
	return all, func() error {
		if _, _, err := m.o.Jobs.Repositories.Access(repository.ID); err != nil || q.AsOfUnixMs != 0 {
			return err
		}
		return m.o.Backups.CheckKept(q.Backups[0])
	}, nil
}

// Live creates volumes that are filled from a backup, and returns when hosts can use them. checkStart returns an error if no
// fill can start.
func (m *Manager) Live(ctx context.Context, q *Request, checkStart func() error) ([]layout.VolumeID, error) {
	var specs []catalog.InboundSpec
	if err := m.read(func() (err error) { specs, err = m.specsOf(q); return err }); err != nil {
		return nil, err
	}
	origins, checkKept, err := m.origins(q)
	if err != nil {
		return nil, err
	}
	request := &catalog.FillRequest{
		Call:    q.Call,
		Check:   func() error { return cmp.Or(checkStart(), checkKept()) },
		Prepare: func(i int, v *catalog.VolumeRecord) { q.Revival.Prepare(v, q.Backups[i].GetVolume()) },
		Added: func(x *metastore.Tx, volumes []*catalog.VolumeRecord) {
			m.o.Backups.RestoreSchedules(x, q.Revival, volumes)
			for i, v := range volumes {
				if q.KeepIdentity { // it continues the history of its backup
					m.recordOrigin(x, q.Backups[i].GetRepository(), v.ID, backups.RefOf(q.Backups[i].GetRef()), 0)
				}
			}
		},
	}
	for i, spec := range specs {
		spec.Reserve = new(false) // as after any restore
		request.Volumes = append(request.Volumes, catalog.FillSpec{InboundSpec: spec, From: origins[i]})
	}
	return m.o.Catalog.Fills.Create(ctx, request)
}

// InPlace completes a request that rolls existing volumes back to a backup.
func (m *Manager) InPlace(q *Request, rollback *snapshots.RollbackRequest) error {
	if q.Pool != "" || q.KeepIdentity {
		return apierr.New(apierr.Invalid, "a restore in place keeps the pool and the identity of the volume, so neither can be specified")
	}
	names, err := q.names()
	if err != nil {
		return err
	}
	origins, checkKept, err := m.origins(q)
	if err != nil {
		return err
	}
	names = m.pair(q.Backups, names)
	for i, b := range q.Backups {
		rollback.Volumes = append(rollback.Volumes, snapshots.RollbackVolume{Name: names[i], Backup: origins[i], LogicalBlock: b.GetLogicalBlock()})
	}
	checkStart := rollback.CheckForeign
	rollback.CheckForeign = func(to *snapshots.Origin) error { return cmp.Or(checkStart(to), checkKept()) }
	return nil
}

// pair orders the names of existing volumes like the backups that they get. A volume whose own backup is among them gets that one,
// by its identity or else by its name. The others follow in order.
func (m *Manager) pair(selected []*metav1.VolumeBackup, names []string) []string {
	m.w.RLock()
	defer m.w.RUnlock()
	paired, left := make([]string, len(selected)), slices.Clone(names)
	for _, matches := range []func(*metav1.VolumeBackup, *catalog.VolumeRecord) bool{
		func(b *metav1.VolumeBackup, v *catalog.VolumeRecord) bool {
			return v != nil && backups.Family(v) == b.GetRef().GetFamily()
		},
		func(b *metav1.VolumeBackup, v *catalog.VolumeRecord) bool { return v != nil && v.Name == b.GetVolume() },
		func(*metav1.VolumeBackup, *catalog.VolumeRecord) bool { return true },
	} {
		for i, b := range selected {
			k := slices.IndexFunc(left, func(name string) bool {
				v, _ := m.volumes.Named(name) // the rollback reports a missing volume
				return matches(b, v)
			})
			if paired[i] == "" && k >= 0 {
				paired[i] = left[k]
				left = slices.Delete(left, k, k+1)
			}
		}
	}
	return paired
}

// LiveWarnings returns what a user should know about a live restore from some volumes of a backup.
func LiveWarnings(selected []*metav1.VolumeBackup) (out []string) {
	if b := selected[0]; b.GetForeign() {
		out = append(out, fmt.Sprintf("cluster %s wrote this backup, and may delete it before the fill has ended: stop its backup schedules until then",
			b.GetRef().GetCluster()))
	}
	for _, b := range selected {
		if b.GetDamage() != "" {
			out = append(out, fmt.Sprintf("the backup of %s is damaged, so hosts cannot read some blocks: %s", b.GetVolume(), b.GetDamage()))
		}
	}
	return out
}

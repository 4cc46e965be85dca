package worker

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/fill"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/san"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
)

// fillOpener opens the sources and the volumes of fills.
type fillOpener struct {
	executor *executor
	cluster  *direct.Cluster
	sans     *san.Client
	calls    *callSet
}

// open is fill.Options.Open.
func (o *fillOpener) open(spec *metav1.FillSpec, h fill.Hooks) (fill.Source, fill.Target, error) {
	target, err := o.cluster.Filling(spec.GetTarget(), spec.GetNumber())
	if err != nil {
		return nil, nil, err
	}
	switch source := spec.GetSource().(type) {
	case *metav1.FillSpec_Backup:
		return o.backup(source.Backup, int64(spec.GetTarget().GetSize()), h), target, nil
	case *metav1.FillSpec_Lun:
		lun, err := o.sans.Open(source.Lun)
		return lun, target, err
	case *metav1.FillSpec_Snapshot:
		snapshot, err := o.cluster.Snapshot(source.Snapshot)
		return fill.FromSnapshot(snapshot), target, err
	}
	return nil, nil, errUnknownWork
}

func (o *fillOpener) backup(b *metav1.BackupSource, size int64, h fill.Hooks) fill.Source {
	a := &metav1.Assignment{Cluster: b.GetCluster(), Repository: b.GetRepository(), RepositoryId: b.GetRepositoryId(), Access: b.GetAccess()}
	if at := b.GetAsOfUnixMs(); at != 0 {
		a.Spec = &metav1.WorkSpec{Work: &metav1.WorkSpec_AsOf{AsOf: &metav1.AsOfWork{UnixMs: at}}}
	}
	return &fill.Backup{
		Name: b.GetRepository(),
		Spec: repository.RangedSpec{Backup: refOf(b.GetBackup()), Size: size, Admit: h.Admit},
		Open: func(ctx context.Context) (*repository.Repository, error) { return o.executor.open(ctx, a, &progress{}) },
		Observe: func(ctx context.Context) context.Context {
			ctx = bucket.WithCallObserver(ctx, func() func() { return o.calls.begin(b.GetAccess().GetUrl()) })
			return bucket.WithRetryObserver(ctx, h.Retrying)
		},
	}
}

// fillText is fill.Options.Text.
func fillText(spec *metav1.FillSpec, err error) string {
	return messageText(redact(spec.GetBackup().GetAccess(), err.Error()))
}

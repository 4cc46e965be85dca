package metaserver

import (
	"context"
	"io"
	"slices"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metarpc"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/recovery"
	"github.com/ashlar-storage/ashlar/metaserver/internal/restores"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

// openJobs loads the job engine, and the packages that register kinds of jobs with it.
func (t *term) openJobs(ctx context.Context, store *metastore.Store, sealer *seal.Sealer) (err error) {
	t.jobs, err = jobs.Open(ctx, jobs.Options{
		Store: store, Writer: t.catalog.Writer(), Log: t.s.log, Sealer: sealer, Cluster: t.topology.Cluster().String(), Term: t.history.Number(),
		Ready: t.topology.MajorityReported, Removed: func(machine string) bool { return t.credentials.Find(machine) == nil },
		Witness: t.isWitness, Now: t.s.o.Identity.Now, Era: t.history.RestoredBelow(), Hardware: t.s.hardware,
		Installed: func() bool {
			return slices.ContainsFunc(t.inventory.Machines(), func(m *inventory.Machine) bool { return m.Supervised })
		},
	})
	if err != nil {
		return err
	}
	t.volumeBackups, err = backups.Open(ctx, backups.Options{
		Store: store, Catalog: t.catalog, Jobs: t.jobs, Log: t.s.log, Record: t.events.Record, Era: t.history.RestoredBelow(),
		Standbys: func() []*metav1.Standby { return t.volumeRestores.Standbys() }, Now: t.s.o.Identity.Now,
	})
	if err != nil {
		return err
	}
	t.volumeRestores, err = restores.Open(ctx, restores.Options{
		Store: store, Catalog: t.catalog, Jobs: t.jobs, Backups: t.volumeBackups, Log: t.s.log, Record: t.events.Record, Differ: t.replicas,
	})
	if err != nil {
		return err
	}
	return t.openRecovery(ctx, store)
}

// openRecovery prepares for the loss of this cluster, and for the recovery of another one.
func (t *term) openRecovery(ctx context.Context, store *metastore.Store) (err error) {
	o := recovery.Options{
		Store: store, Catalog: t.catalog, Jobs: t.jobs, Backups: t.volumeBackups, Restores: t.volumeRestores, Events: t.events, Log: t.s.log,
		Backup: func(ctx context.Context, w io.Writer) error {
			_, _, err := metabackup.Automatic(ctx, store, t.header(), w)
			return err
		},
	}
	t.metadataPublisher = recovery.NewPublisher(o, t.retiredSealKeys)
	t.clusterRecoverer, err = recovery.Open(ctx, o)
	return err
}

// retiredSealKeys returns the seal keys that were replaced, but none while the only recovery key file may have one of them.
func (t *term) retiredSealKeys() [][]byte {
	if t.sealKeys.RecoveryKeyOutdated() {
		return nil
	}
	return t.sealKeys.Earlier()
}

// endJobsAfterRestore ends all jobs after a metadata restore.
func (t *term) endJobsAfterRestore(ctx context.Context) error {
	if err := t.clusterRecoverer.RecoverAfterRestore(ctx); err != nil {
		return err
	}
	return t.jobs.RecoverAfterRestore(ctx, t.history.Above())
}

// publishJobs makes the engine and its users available to calls.
func (t *term) publishJobs(pub *metarpc.Term) {
	pub.Jobs = t.jobs
	pub.VolumeBackups = t.volumeBackups
	pub.Restores = t.volumeRestores
	pub.Fills = t.fills
	pub.Recoverer = t.clusterRecoverer
}

// runJobs runs the engine and its users until ctx is done. The users start late for the same reason as volumeWork.
func (t *term) runJobs(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return t.jobs.Run(ctx) })
	if t.awaitMajority(ctx) != nil {
		return g.Wait()
	}
	g.Go(func() error { return t.volumeBackups.Run(ctx) })
	g.Go(func() error { return t.volumeRestores.Run(ctx) })
	g.Go(func() error { return t.fills.Run(ctx) })
	g.Go(func() error { return t.metadataPublisher.Run(ctx) })
	g.Go(func() error { return t.clusterRecoverer.Run(ctx) })
	return g.Wait()
}

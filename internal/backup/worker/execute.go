package worker

import (
	"context"
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// volumes gives access to the volumes of the cluster.
type volumes interface {
	snapshot(*metav1.VolumeVersion) (volumeio.Snapshot, error)
	destination(*metav1.VolumeVersion, *metav1.WriteGrant) (volumeio.Destination, error)
}

// chunkservers implements volumes.
type chunkservers struct{ cluster *direct.Cluster }

func (c chunkservers) snapshot(v *metav1.VolumeVersion) (volumeio.Snapshot, error) {
	return c.cluster.Snapshot(v)
}

func (c chunkservers) destination(v *metav1.VolumeVersion, g *metav1.WriteGrant) (volumeio.Destination, error) {
	return c.cluster.Destination(v, g)
}

// executor carries out steps. It is safe for concurrent use.
type executor struct {
	volumes  volumes
	pool     *repository.Pool
	up, down *link
	recent   recentSlices
}

func newExecutor(v volumes, bandwidth int64, m *metrics) *executor {
	return &executor{
		volumes: v, pool: repository.NewPool(repository.MemoryDefault),
		up: &link{rate: bandwidth, bytes: m.sent}, down: &link{rate: bandwidth, bytes: m.received},
	}
}

// step is an assignment with its open repository.
type step struct {
	*metav1.Assignment
	volumes  volumes
	recent   *recentSlices
	repo     *repository.Repository
	progress *repository.Progress
}

// errUnknownWork is the error for an assignment of a later release.
var errUnknownWork = fmt.Errorf("%w: this worker does not know this kind of work: upgrade it", repository.ErrInvalid)

// execute is a stepFunc.
func (e *executor) execute(ctx context.Context, a *metav1.Assignment, p *progress) (*metav1.WorkResult, error) {
	ctx = bucket.WithRetryObserver(ctx, func(err error) { p.trouble.Store(new(messageText(redact(a.GetAccess(), err.Error())))) })
	repo, err := e.open(ctx, a, p)
	if err != nil {
		return nil, err
	}
	s := &step{Assignment: a, volumes: e.volumes, recent: &e.recent, repo: repo, progress: &p.work}
	switch work := a.GetSpec().GetWork().(type) {
	case *metav1.WorkSpec_Open:
		return s.check(ctx, work.Open)
	case *metav1.WorkSpec_Scan:
		return s.scan(ctx, work.Scan)
	case *metav1.WorkSpec_Backup:
		return s.backup(ctx, work.Backup)
	case *metav1.WorkSpec_Restore:
		return s.restore(ctx, work.Restore)
	case *metav1.WorkSpec_Verify:
		return s.verify(ctx, work.Verify)
	case *metav1.WorkSpec_Scrub:
		return s.scrub(ctx, work.Scrub)
	case *metav1.WorkSpec_Prune:
		return s.prune(ctx, work.Prune)
	case *metav1.WorkSpec_PutDocument:
		return &metav1.WorkResult{}, s.putDocument(ctx, work.PutDocument)
	case *metav1.WorkSpec_GetDocument:
		return s.documents(ctx, work.GetDocument)
	case *metav1.WorkSpec_AsOf:
		return s.asOf(ctx, work.AsOf)
	case *metav1.WorkSpec_CheckCopy:
		return s.checkCopy(ctx, work.CheckCopy)
	case *metav1.WorkSpec_Owner:
		return s.owner(ctx, work.Owner)
	}
	return nil, errUnknownWork
}

// open opens the repository for one step. That proves that the location still has it, and no key outlives the step.
func (e *executor) open(ctx context.Context, a *metav1.Assignment, p *progress) (*repository.Repository, error) {
	access := a.GetAccess()
	if a.GetSpec().GetOpen().GetRefuseSystemDisk() {
		if err := checkNotOnSystemDisk(blockdev.System{}, access.GetUrl()); err != nil {
			return nil, err
		}
	}
	if err := checkPrivateTemp(access.GetUrl()); err != nil {
		return nil, err
	}
	b, err := bucket.Open(bucket.Config{
		URL: access.GetUrl(), Endpoint: access.GetEndpoint(), Region: access.GetRegion(), Addressing: access.GetAddressing(), CAPEM: access.GetCaPem(),
		ProxySecret: access.GetProxySecret(), AccessKeyID: access.GetAccessKeyId(), AccessKeySecret: access.GetAccessKeySecret(),
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", repository.ErrInvalid, err)
	}
	key, err := repository.KeyOf(ctx, b, access.GetKey(), access.GetRecoverySecrets())
	if err != nil {
		return nil, err
	}
	metered := &meteredBucket{Bucket: b, up: e.up, down: e.down, limited: a.GetStep() == metav1.WorkStep_WORK_STEP_SLICE, progress: p}
	o := repository.Options{Key: key, Pool: e.pool, ID: a.GetRepositoryId()}
	if w := a.GetSpec().GetAsOf(); w != nil {
		o.WithoutConfig = true
		return openPast(ctx, w, metered, o)
	}
	// A recovery from a read-only repository needs the list of this cluster's backups before it creates a schedule.
	o.WithoutConfig = a.GetReadOnly() && a.GetSpec().GetScan().GetCluster() == a.GetCluster()
	if w := a.GetSpec().GetOpen(); w != nil {
		adding := o.ID == ""
		o.Create = w.GetCreate()
		o.RestoreConfig = w.GetWrite() && (adding || w.GetCreate())
		o.WithoutConfig = adding && !w.GetWrite()
	}
	return repository.Open(ctx, metered, o)
}

func (s *step) check(ctx context.Context, w *metav1.OpenWork) (*metav1.WorkResult, error) {
	if w.GetWrite() {
		if err := s.repo.CheckWrite(ctx, s.GetCluster()); err != nil {
			return nil, err
		}
	}
	if w.GetUpgrade() {
		if err := s.repo.Upgrade(ctx); err != nil {
			return nil, err
		}
	}
	if k := w.GetSealedKey(); k != nil {
		if err := s.repo.StoreSealedKey(ctx, s.GetCluster(), k.GetId(), k.GetContent(), k.GetRetiredIds()); err != nil {
			return nil, err
		}
	}
	out := &metav1.WorkResult{
		RepositoryId: s.repo.ID(), Created: s.repo.Created(), RepositoryFormat: uint32(s.repo.Format()), Warnings: warningTexts(s.repo.Warnings()),
	}
	if len(s.GetAccess().GetRecoverySecrets()) > 0 {
		key := s.repo.Key()
		out.RepositoryKey = key[:]
	}
	return out, nil
}

func (s *step) owner(ctx context.Context, w *metav1.OwnerWork) (_ *metav1.WorkResult, err error) {
	var newest repository.Owner
	if m := w.GetCreate(); m != nil {
		newest, err = s.repo.AddOwner(ctx, s.GetCluster(), repository.Owner{Number: m.GetNumber(), Token: m.GetToken(), Hardware: m.GetHardware()})
	} else {
		newest, err = s.repo.NewestOwner(ctx, s.GetCluster(), w.GetFrom())
	}
	return &metav1.WorkResult{Owner: &metav1.OwnerRecord{Number: newest.Number, Token: newest.Token, Hardware: newest.Hardware}}, err
}

func (s *step) checkCopy(ctx context.Context, w *metav1.CheckCopyWork) (*metav1.WorkResult, error) {
	var refs []repository.Ref
	for _, m := range w.GetBackups() {
		refs = append(refs, refOf(m))
	}
	incomplete, err := s.repo.Incomplete(ctx, refs)
	out := &metav1.WorkResult{}
	for _, ref := range incomplete {
		out.Lost = append(out.Lost, refMessage(ref))
	}
	return out, err
}

func (s *step) scan(ctx context.Context, w *metav1.ScanWork) (*metav1.WorkResult, error) {
	found, err := s.repo.Scan(ctx, repository.ScanSpec{Cluster: w.GetCluster(), Families: w.GetFamilies(), ID: w.GetId(), Newest: int(w.GetNewest())})
	out := &metav1.WorkResult{Warnings: warningTexts(found.Warnings), LastId: found.LastIDs[s.GetCluster()]}
	for i := range found.Backups {
		out.Backups = append(out.Backups, backupMessage(&found.Backups[i], s.Assignment))
	}
	if err != nil || !w.GetFindLost() {
		return out, err
	}

	var known []repository.Ref
	for _, m := range w.GetKnown() {
		known = append(known, refOf(m))
	}
	lost, err := s.repo.FindLost(ctx, s.GetCluster(), w.GetFamilies(), known)
	for _, ref := range lost {
		out.Lost = append(out.Lost, refMessage(ref))
	}
	return out, err
}

func (s *step) backup(ctx context.Context, w *metav1.BackupWork) (_ *metav1.WorkResult, err error) {
	spec := repository.BackupSpec{Backup: backupOf(w.GetBackup())}
	if s.GetStep() == metav1.WorkStep_WORK_STEP_FINISH {
		results := map[uint32][]byte{}
		for _, r := range s.GetSlices() {
			results[r.GetSlice()] = r.GetResult()
		}
		done, err := s.repo.FinishBackup(ctx, spec, s.GetPlan(), results)
		return &metav1.WorkResult{Backups: []*metav1.VolumeBackup{backupMessage(&done, s.Assignment)}}, err
	}
	if spec.Snapshot, err = s.snapshot(w.GetSnapshot()); err != nil {
		return nil, err
	}
	if spec.Base, err = s.snapshot(w.GetBase()); err != nil {
		return nil, err
	}
	switch {
	case spec.Snapshot == nil:
		return nil, fmt.Errorf("%w: the backup names no snapshot", repository.ErrInvalid)
	case s.GetStep() == metav1.WorkStep_WORK_STEP_PLAN:
		return planResult(s.repo.PlanBackup(ctx, spec))
	case s.GetStep() == metav1.WorkStep_WORK_STEP_SLICE:
		result, err := s.recent.do(sliceKey{s.repo.ID(), spec.Backup.Ref, string(s.GetPlan()), s.GetSlice()}, func() ([]byte, error) {
			return s.repo.BackupSlice(ctx, spec, s.GetPlan(), s.GetSlice(), s.progress)
		})
		return &metav1.WorkResult{Slice: result}, err
	}
	return nil, errUnknownWork
}

func (s *step) restore(ctx context.Context, w *metav1.RestoreWork) (_ *metav1.WorkResult, err error) {
	spec := repository.RestoreSpec{Backup: refOf(w.GetBackup()), Size: int64(w.GetVolume().GetSize()), BaseBackup: refOf(w.GetBaseBackup())}
	if spec.Current, err = s.snapshot(w.GetCurrent()); err != nil {
		return nil, err
	}
	if spec.Base, err = s.snapshot(w.GetBase()); err != nil {
		return nil, err
	}
	switch s.GetStep() {
	case metav1.WorkStep_WORK_STEP_PLAN:
		return planResult(s.repo.PlanRestore(ctx, spec))
	case metav1.WorkStep_WORK_STEP_SLICE:
		if spec.To, err = s.volumes.destination(w.GetVolume(), w.GetGrant()); err != nil {
			return nil, fmt.Errorf("%w: %w", repository.ErrInvalid, err)
		}
		return s.restoreSlice(ctx, spec, w.GetSkipDamage())
	default:
		return nil, errUnknownWork
	}
}

// snapshot returns nil for an absent version.
func (s *step) snapshot(v *metav1.VolumeVersion) (snapshot volumeio.Snapshot, err error) {
	if v != nil {
		if snapshot, err = s.volumes.snapshot(v); err != nil {
			return nil, fmt.Errorf("%w: %w", repository.ErrInvalid, err)
		}
	}
	return snapshot, nil
}

func (s *step) verify(ctx context.Context, w *metav1.VerifyWork) (*metav1.WorkResult, error) {
	spec := repository.VerifySpec{Backup: refOf(w.GetBackup()), Data: w.GetData(), Cluster: s.reporter()}
	switch s.GetStep() {
	case metav1.WorkStep_WORK_STEP_PLAN:
		return planResult(s.repo.PlanVerify(ctx, spec))
	case metav1.WorkStep_WORK_STEP_SLICE:
		return &metav1.WorkResult{}, s.repo.VerifySlice(ctx, spec, s.GetSlice(), s.progress)
	default:
		return nil, errUnknownWork
	}
}

func (s *step) prune(ctx context.Context, w *metav1.PruneWork) (*metav1.WorkResult, error) {
	spec := repository.PruneSpec{Cluster: s.GetCluster(), Family: w.GetFamily(), Delete: w.GetDelete(), Keep: w.GetKeep(), Before: w.GetBefore()}
	spec.TombstonesOnly = w.GetMarkOnly()
	r, err := s.repo.Prune(ctx, spec, s.progress)
	return &metav1.WorkResult{
		DeletedObjects: uint64(r.DeletedObjects), DeletedBytes: uint64(r.DeletedBytes), Undeleted: uint64(r.Undeleted), Warnings: warningTexts(r.Warnings),
		LeftoverBytes: r.LeftoverBytes,
	}, err
}

func (s *step) putDocument(ctx context.Context, w *metav1.PutDocumentWork) error {
	document := repository.Document{Cluster: s.GetCluster(), Kind: w.GetKind(), ID: w.GetId(), Content: w.GetContent()}
	err := s.repo.PutDocument(ctx, document, int(w.GetKeep()))
	if err != nil || w.GetExpireDescriptions() == "" {
		return err
	}
	return s.repo.ExpireDocuments(ctx, s.GetCluster(), "description", w.GetExpireDescriptions())
}

func (s *step) documents(ctx context.Context, w *metav1.GetDocumentWork) (*metav1.WorkResult, error) {
	documents, warnings, err := s.repo.Documents(ctx, w.GetCluster(), w.GetKind())
	out := &metav1.WorkResult{Warnings: warningTexts(warnings)}
	for _, d := range documents {
		out.Documents = append(out.Documents, &metav1.Document{Cluster: d.Cluster, Id: d.ID, Content: d.Content})
	}
	return out, err
}

package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
)

// CreateBackup implements metav1.AdminServer.
func (a *adminServer) CreateBackup(ctx context.Context, r *metav1.CreateBackupRequest) (*metav1.Job, error) {
	return termOf(ctx).VolumeBackups.Create(ctx, backups.CreateRequest{
		Volumes: r.GetVolumes(), Repository: r.GetRepository(), Snapshot: r.GetSnapshot(), Full: r.GetFull(), Call: requestOf(ctx),
	})
}

// ListBackups implements metav1.AdminServer.
func (a *adminServer) ListBackups(ctx context.Context, r *metav1.ListBackupsRequest) (*metav1.ListBackupsReply, error) {
	return termOf(ctx).VolumeBackups.List(ctx, r)
}

// ShowBackup implements metav1.AdminServer.
func (a *adminServer) ShowBackup(ctx context.Context, r *metav1.ShowBackupRequest) (*metav1.ShowBackupReply, error) {
	found, notes, err := termOf(ctx).VolumeBackups.ResolveAsOf(ctx, r.GetBackup(), r.GetAsOfUnixMs())
	return &metav1.ShowBackupReply{Backups: found, AsOfUnixMs: r.GetAsOfUnixMs(), Notes: notes}, err
}

// VerifyBackup implements metav1.AdminServer.
func (a *adminServer) VerifyBackup(ctx context.Context, r *metav1.VerifyBackupRequest) (*metav1.Job, error) {
	return termOf(ctx).VolumeBackups.Verify(ctx, r.GetBackup(), r.GetData(), requestOf(ctx))
}

// DeleteBackup implements metav1.AdminServer.
func (a *adminServer) DeleteBackup(ctx context.Context, r *metav1.DeleteBackupRequest) (*metav1.Job, error) {
	return termOf(ctx).VolumeBackups.Delete(ctx, r.GetBackup(), requestOf(ctx))
}

// ListOrphanedBackups implements metav1.AdminServer.
func (a *adminServer) ListOrphanedBackups(ctx context.Context, r *metav1.ListOrphanedBackupsRequest) (*metav1.ListOrphanedBackupsReply, error) {
	return termOf(ctx).VolumeBackups.ListOrphans(r)
}

// DeleteOrphanedBackups implements metav1.AdminServer.
func (a *adminServer) DeleteOrphanedBackups(ctx context.Context, r *metav1.DeleteOrphanedBackupsRequest) (*metav1.Job, error) {
	return termOf(ctx).VolumeBackups.DeleteOrphans(ctx, r.GetRepository(), r.GetFamilies(), requestOf(ctx))
}

// PruneRepository implements metav1.AdminServer.
func (a *adminServer) PruneRepository(ctx context.Context, r *metav1.PruneRepositoryRequest) (*metav1.Job, error) {
	return termOf(ctx).VolumeBackups.Prune(ctx, r.GetName(), requestOf(ctx))
}

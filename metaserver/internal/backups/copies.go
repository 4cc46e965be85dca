package backups

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// mayBeFromCopy reports whether a scan has found backups that the list lacks, and that another cluster with this id may have made.
// The ownership is checked after the listing, because a writer renews it before each manifest.
func (b *Backups) mayBeFromCopy(ctx context.Context, l *list, found map[string][]*metav1.VolumeBackup) (bool, error) {
	b.mu.RLock()
	unknown := false
	for id := range found {
		unknown = unknown || l.backups[id] == nil
	}
	expected := !b.scanned(l) // the list is new, or from restored metadata
	b.mu.RUnlock()

	if !unknown || expected {
		return false, nil
	}
	return b.o.Jobs.Repositories.Contested(ctx, l.repository)
}

func fromCopyError(r *backup, volume string) error {
	return apierr.New(apierr.Precondition, "the last backup of %s in repository %q, %s, was made by a copy of this cluster or by its original, "+
		"and may have other data: choose a backup by its id (see ashlar backup list), or make a new one", volume, r.Repository, r.ID)
}

// Rescan reads a repository that was just claimed. The next backup then sorts after those of its former owner.
func (b *Backups) Rescan(ctx context.Context, repository string) error {
	_, err := b.awaitScan(ctx, repository, false, false)
	return err
}

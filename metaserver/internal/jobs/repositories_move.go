package jobs

import (
	"context"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

const (
	// checkSlicesMax is the number of slices that the backups in one CheckCopyWork may have, apart from the last backup.
	checkSlicesMax = 2048
	sliceBytes     = 4 << 30
	// missingNamedMax is the number of backups that the refusal of a move names.
	missingNamedMax = 10
)

// Listed is the backup of one volume that the cluster offers for a restore.
type Listed struct {
	Family, ID string
	// Size is that of the volume, in bytes.
	Size uint64
}

// isAt reports whether some settings name the location of a repository.
func (r *repository) isAt(a *metav1.RepositoryAccess) bool {
	return strings.TrimRight(r.URL, "/") == strings.TrimRight(a.GetUrl(), "/") && r.Endpoint == a.GetEndpoint()
}

// listed returns the backups in a repository. The caller holds neither of the locks, but may hold the turn.
func (rs *Repositories) listed(name string) (all []Listed) {
	for _, h := range rs.hooks {
		if h.Listed != nil {
			all = append(all, h.Listed(name)...)
		}
	}
	return all
}

// checkNoBackupRuns fails while a backup runs, which would leave its first objects at the old location.
func (rs *Repositories) checkNoBackupRuns(name string) error {
	return rs.checkUnused(name, func(k *Kind) bool { return k != nil && k.Steps == SlicedAndFinished })
}

// checkCopy fails unless the new location of a repository has all listed backups, and writes nothing there. The function that it
// returns must be called with the turn held, and fails if there are further backups by then.
func (rs *Repositories) checkCopy(ctx context.Context, r *repository) (recheck func() error, err error) {
	if err := rs.checkNoBackupRuns(r.Name); err != nil {
		return nil, err
	}
	probe := *r
	checked := map[Listed]bool{}
	missing := map[string]bool{}
	for rest := rs.listed(r.Name); len(rest) > 0; {
		work := &metav1.CheckCopyWork{}
		for count := uint64(0); len(rest) > 0 && count < checkSlicesMax; rest = rest[1:] {
			b := rest[0]
			work.Backups = append(work.Backups, &metav1.BackupRef{Cluster: rs.e.o.Cluster, Family: b.Family, Id: b.ID})
			count += b.Size/sliceBytes + 1
			checked[b] = true
		}
		result, err := rs.e.ask(ctx, &probe, &metav1.WorkSpec{Work: &metav1.WorkSpec_CheckCopy{CheckCopy: work}})
		if err != nil {
			return nil, err
		}
		for _, ref := range result.GetLost() {
			missing[ref.GetId()] = true
		}
	}
	if err := errIncompleteCopy(r, missing); err != nil {
		return nil, err
	}
	return func() error {
		for _, b := range rs.listed(r.Name) {
			if !checked[b] {
				missing[b.ID] = true
			}
		}
		if err := errIncompleteCopy(r, missing); err != nil {
			return err
		}
		return rs.checkNoBackupRuns(r.Name)
	}, nil
}

// errIncompleteCopy refuses a move, unless no backup is missing.
func errIncompleteCopy(r *repository, missing map[string]bool) error {
	if len(missing) == 0 {
		return nil
	}
	return apierr.New(apierr.Precondition, "the new location lacks all or part of these backups (%d): %s. Nothing was changed. Stop new backups "+
		"(ashlar repository update %s --read-only), copy the repository again, and repeat this command with --read-only=false. "+
		"If the backups are lost, delete them first (ashlar backup delete ID)",
		len(missing), format.Few(slices.Sorted(maps.Keys(missing)), missingNamedMax), names.Shell(r.Name))
}

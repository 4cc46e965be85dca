package backups

import (
	"context"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// collectEvery is how often a prune looks for the objects that retention has left unused. That reads indexes of every
// kept backup, so the prunes in between only write tombstones.
const collectEvery = 24 * time.Hour

// hasGarbage reports whether a prune has deleted backups of the family, and left their objects.
func (f *family) hasGarbage() bool { return f.Tombstoned > f.Collected }

// collectedWithin reports whether a recent prune has deleted the unused objects of the family.
func (f *family) collectedWithin(d time.Duration, now time.Time) bool {
	at, _, ok := backuporder.ParseID(f.Collected)
	return ok && now.Sub(at).Abs() < d
}

// collectPause returns how long unused objects may stay in a repository. One that fails, or has lately refused a backup,
// may be full.
func (b *Backups) collectPause(l *list) time.Duration {
	trouble, _ := b.o.Jobs.Repositories.Trouble(l.repository)
	if trouble != "" {
		return 0
	}

	since := b.o.Now().Add(-collectEvery).UnixMilli()
	for _, f := range l.families {
		if f.Failure.Kind == metav1.FailureKind_FAILURE_KIND_DENIED && f.Failure.UnixMs > since {
			return 0
		}
	}
	return collectEvery
}

// needOnlyTombstones returns those of the due families whose objects can wait: they were collected lately, and only
// retention has deleted their backups since.
func (b *Backups) needOnlyTombstones(l *list, due map[string]string) map[string]bool {
	out := map[string]bool{}
	pause := b.collectPause(l)
	for name := range due {
		f := l.family(name)
		_, outstanding := l.prunes[name]
		out[name] = !outstanding && f.collectedWithin(pause, b.o.Now())
	}

	// The objects of a backup that a user has deleted, or that has failed, are deleted immediately.
	for id := range l.deleted {
		r := l.backups[id]
		if r.Expired {
			continue
		}
		for i := range r.Members {
			delete(out, r.Members[i].Family)
		}
	}
	return out
}

// uploadedByCovered returns for each family what the deleted backups that a prune covers have uploaded.
func (b *Backups) uploadedByCovered(repository string, d *pruneJob) map[string]uint64 {
	b.mu.RLock()
	defer b.mu.RUnlock()
	out := map[string]uint64{}
	l := b.list(repository)
	for id := range l.deleted {
		if r := l.backups[id]; b.covers(d, r) {
			for i := range r.Members {
				out[r.Members[i].Family] += r.Members[i].UploadedBytes
			}
		}
	}
	return out
}

// recordCollection records for each family that a job has pruned whether unused objects are left, and their size.
func (b *Backups) recordCollection(ctx context.Context, repository string, d *pruneJob, results []*metav1.WorkResult, pruned map[string]bool) error {
	forgotten := b.uploadedByCovered(repository, d)
	measured := map[string]*uint64{}
	for i, name := range d.Families {
		if pruned[name] {
			measured[name] = results[i].LeftoverBytes
		}
	}
	for some := range slices.Chunk(d.Families, changesMax) {
		err := b.update(ctx, func(x *metastore.Tx) error {
			for _, name := range some {
				if !pruned[name] {
					continue
				}
				f := b.list(repository).family(name)
				if measured[name] != nil {
					f.Leftover = *measured[name]
				} else if d.Before > max(f.Tombstoned, f.Collected) { // the end of a job may be repeated
					f.Leftover += forgotten[name]
				}
				if d.TombstonesOnly[name] {
					f.Tombstoned = max(f.Tombstoned, d.Before)
				} else {
					f.Collected = max(f.Collected, d.Before)
				}
				b.putFamily(x, f)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

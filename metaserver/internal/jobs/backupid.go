package jobs

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// idAfter returns an id that sorts after last. It has the current time, unless the clock is behind last. Its digits are
// random, so that clusters, and the two histories of restored metadata, rarely choose the same id.
func idAfter(last string, now time.Time) string {
	t, suffix, ok := backuporder.ParseID(last)
	if !ok || now.Truncate(time.Second).After(t) {
		return backuporder.FormatID(now, rand.Uint64N(backuporder.IDSuffixes*3/4))
	}
	suffix += 1 + rand.Uint64N(1<<12)
	if suffix >= backuporder.IDSuffixes {
		t = t.Add(time.Second)
		suffix -= backuporder.IDSuffixes
	}
	return backuporder.FormatID(t, suffix)
}

// NewBackupID returns an id that sorts after all earlier ones. It shares its change with Start.
func (e *Engine) NewBackupID(x *metastore.Tx) string {
	next := e.ids.In(x)
	e.mu.Lock()
	defer e.mu.Unlock()
	next.Backup = idAfter(max(next.Backup, e.mu.observedID), e.o.Now())
	return next.Backup
}

// LastBackupID returns an id that no earlier backup of this cluster exceeds, and that all later ones do. It may be empty.
func (e *Engine) LastBackupID(ctx context.Context) (id string, err error) {
	err = e.update(ctx, func(x *metastore.Tx) error {
		e.mu.Lock()
		defer e.mu.Unlock()
		id = max(e.ids.In(x).Backup, e.mu.observedID)
		return nil
	})
	return id, err
}

// ObserveBackupID makes later ids sort after one that a scan has found for this cluster.
func (e *Engine) ObserveBackupID(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, _, ok := backuporder.ParseID(id); ok {
		e.mu.observedID = max(e.mu.observedID, id)
	}
}

// DocumentID returns an id for a document that sorts after last, which may be empty.
func (e *Engine) DocumentID(last string) string { return idAfter(last, e.o.Now()) }

package metabackup

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// A restore fills the tables in the following order. No metaserver serves a cluster without an id, so an interrupted
// restore can be started again.
//
//	BeginRestore   writes the format and begunKey, and empties the tables
//	Restore        writes the records; its last transaction writes the cluster id and recoveryKey, and deletes begunKey

// Tables and keys of a restore.
const (
	clusterTable = "cluster"
	restoreTable = "restore"
	blockedTable = "hindered"
	begunKey     = "begun"
	// replacedPrefix followed by a cluster id is the key for an empty cluster that a restore has replaced.
	replacedPrefix = "replaced-"
	// termsScanMax is the maximum number of terms assumed to have passed since a backup.
	termsScanMax = 1000
)

// keptTables are the tables that a restore does not empty, because they describe etcd itself or its past.
var keptTables = map[string]bool{
	"election": true, blockedTable: true, historyTable: true, "request": true, restoreTable: true, "event": true, "observed": true,
}

// inUseTables are the tables in which any record shows that a cluster is in use.
var inUseTables = map[string]bool{"chunkserver": true, "copyset": true, "volume": true, "target": true, "trash": true}

// restoreRecord is a record of restoreTable. It holds the id of the restored cluster.
type restoreRecord struct {
	Cluster string `json:"cluster"`
}

// InUseError reports that etcd holds the metadata of a cluster that is in use.
type InUseError struct{ Table string }

func (e *InUseError) Error() string {
	return fmt.Sprintf("etcd already has a cluster's metadata (table %s): restore only into an etcd that has none", e.Table)
}

// RestoreInterrupted reports whether a restore was interrupted.
func RestoreInterrupted(ctx context.Context, s *metastore.Store) (interrupted bool, err error) {
	err = s.Load(ctx, restoreTable, func(key string, _ []byte) error {
		interrupted = interrupted || key == begunKey
		return nil
	})
	return interrupted, err
}

// BeginRestore prepares etcd for loading a backup. If etcd holds a cluster that is in use, it returns an *InUseError
// and changes nothing.
func BeginRestore(ctx context.Context, s *metastore.Store, h Header) error {
	interrupted, err := RestoreInterrupted(ctx, s)
	if err != nil {
		return err
	}
	v, err := s.View(ctx)
	if err != nil {
		return err
	}
	tables, err := v.Tables(ctx)
	if err != nil {
		return err
	}

	// Records of any level can be read at level.Oldest, and no term begins below it.
	var b metastore.Batch
	b.SetFormat(max(h.Level, int(level.Oldest)))

	// The records that an interrupted restore has left are no sign of use.
	for _, t := range tables {
		if inUseTables[t] && !interrupted {
			return &InUseError{Table: t}
		}
		if !keptTables[t] {
			b.DeleteAll(t, "")
		}
	}
	b.Put(restoreTable, begunKey, restoreRecord{h.Cluster})

	// The other metaservers learn from this record that their empty cluster was replaced.
	err = metastore.LoadAll(ctx, s, clusterTable, func(_ string, id *[16]byte) error {
		if old := hex.EncodeToString(id[:]); old != h.Cluster {
			b.Put(restoreTable, replacedPrefix+old, restoreRecord{h.Cluster})
		}
		return nil
	})
	if err != nil {
		return err
	}
	return s.Commit(ctx, &b)
}

// Replaced reports whether a restore has replaced the given empty cluster.
func Replaced(ctx context.Context, s *metastore.Store, cluster string) (yes bool, err error) {
	err = s.Load(ctx, restoreTable, func(key string, _ []byte) error {
		yes = yes || key == replacedPrefix+cluster
		return nil
	})
	return yes, err
}

// Restore loads a verified backup into etcd, after BeginRestore. term is the highest election revision known to have
// been used. progress is called with the number of stored records after each transaction.
func Restore(ctx context.Context, s *metastore.Store, file io.Reader, term int64, progress func(done int)) error {
	r, err := NewReader(file)
	if err != nil {
		return err
	}

	// The cluster id waits in last, so that no metaserver serves a part of the backup.
	var last, b metastore.Batch
	for done := 0; ; done++ {
		rec, err := r.Next()
		whole := errors.Is(err, io.EOF)
		if err != nil && !whole {
			return err
		}
		batchFull := b.Len() >= metastore.BatchMax || b.Bytes()+len(rec.Value) > metastore.BytesMax
		if whole || batchFull {
			if err := errors.Join(s.Commit(ctx, &b), ctx.Err()); err != nil {
				return err
			}
			progress(done)
			b = metastore.Batch{}
		}

		switch {
		case whole:
			last.Put(historyTable, recoveryKey, PendingRecovery{
				Cause: "it was restored from a backup", Revision: max(term, r.Header().Term), Term: r.Header().Terms + termsScanMax,
			})
			last.Delete(restoreTable, begunKey)
			last.DeleteAll(blockedTable, "") // metaservers that lacked the metadata; one with another blocker writes its key again
			return s.Commit(ctx, &last)
		case rec.Table == clusterTable:
			last.Put(rec.Table, rec.Key, rec.Value)
		case Includes(rec.Table):
			b.Put(rec.Table, rec.Key, rec.Value)
		}
	}
}

package catalog

import (
	"context"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// grantRecord is an access list entry stored as a separate record, from feature level level.Grants on. Below that
// level, entries are stored in the target's record.
type grantRecord struct {
	Target string `json:"target"`
	SealedGrant
}

// grantKey returns the key of an entry. Target names never contain a slash.
func grantKey(iqn, initiator string) string { return iqn + "/" + initiator }

// accessLists stores the access entries of targets.
type accessLists struct {
	store *metastore.Store
	log   *zap.Logger
}

// apart reports whether access entries are stored as separate records.
func (l *accessLists) apart() bool { return l.store.Level() >= level.Grants }

// load reads the access entries. If a target's record has a list, that list is complete.
func (l *accessLists) load(ctx context.Context, targets map[string]*TargetRecord) error {
	for _, t := range targets {
		t.Grants = t.Listed
	}
	if !l.apart() {
		return nil
	}
	err := metastore.LoadAll(ctx, l.store, grantTable, func(_ string, v *grantRecord) error {
		if t := targets[v.Target]; t != nil && len(t.Listed) == 0 {
			t.Grants = append(t.Grants, v.SealedGrant) // keys are sorted by name
		}
		return nil
	})
	if err != nil {
		return err
	}
	return l.move(ctx, targets)
}

// move migrates entries from target records to separate records. This is needed when a cluster has just reached
// level.Grants, or was restored from a backup of an earlier feature level. A target's list is deleted with or after its
// last entry, so the next metaserver redoes an interrupted migration.
func (l *accessLists) move(ctx context.Context, targets map[string]*TargetRecord) error {
	var b metastore.Batch
	moved := 0
	flushIfFull := func() error {
		if b.Len() < metastore.BatchMax && b.Bytes() < metastore.BytesMax/2 {
			return nil
		}
		err := l.store.Commit(ctx, &b)
		b = metastore.Batch{}
		return err
	}
	for _, iqn := range slices.Sorted(maps.Keys(targets)) {
		t := targets[iqn]
		if len(t.Listed) == 0 {
			continue
		}
		for _, g := range t.Listed {
			if err := flushIfFull(); err != nil {
				return err
			}
			b.Put(grantTable, grantKey(iqn, g.Name), grantRecord{iqn, g})
			moved++
		}
		if err := flushIfFull(); err != nil {
			return err
		}
		t.Listed = nil
		b.Put(targetTable, iqn, t)
	}
	if moved > 0 {
		l.log.Info("moved access list entries to separate records", zap.Int("entries", moved))
	}
	return l.store.Commit(ctx, &b)
}

// put stores the new or changed entry g of target t. list is the access list including g. The caller must add t to x
// afterwards.
func (l *accessLists) put(x *metastore.Tx, t *TargetRecord, list []SealedGrant, g SealedGrant) {
	l.set(t, list)
	if l.apart() {
		x.Put(grantTable, grantKey(t.IQN, g.Name), grantRecord{t.IQN, g})
	}
}

// delete removes an initiator's entry from target t. list is the access list without it. The caller must add t to x
// afterwards.
func (l *accessLists) delete(x *metastore.Tx, t *TargetRecord, list []SealedGrant, initiator string) {
	l.set(t, list)
	if l.apart() {
		x.Delete(grantTable, grantKey(t.IQN, initiator))
	}
}

// deleteAll removes all entries from target t. The caller must add t or its removal to x afterwards.
func (l *accessLists) deleteAll(x *metastore.Tx, t *TargetRecord) {
	if len(t.Grants) > 0 && l.apart() {
		x.DeleteAll(grantTable, grantKey(t.IQN, ""))
	}
	l.set(t, nil)
}

func (l *accessLists) set(t *TargetRecord, list []SealedGrant) {
	t.Grants = list
	if !l.apart() {
		t.Listed = list
	}
}

package catalog

import (
	"context"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// grantRecord is an access entry with a record of its own, in a cluster that is at level.Grants. Below that level
// the records of targets have the entries.
type grantRecord struct {
	Target string `json:"target"`
	SealedGrant
}

// grantKey is the key of an entry. No name of a target has a slash.
func grantKey(iqn, initiator string) string { return iqn + "/" + initiator }

// accessLists stores the access entries of targets.
type accessLists struct {
	store *metastore.Store
	log   *zap.Logger
}

// apart tells whether access entries have records of their own.
func (l *accessLists) apart() bool { return l.store.Level() >= level.Grants }

// load reads the access entries. If the record of a target has a list, all entries of the target are there.
func (l *accessLists) load(ctx context.Context, targets map[string]*TargetRecord) error {
	for _, t := range targets {
		t.Grants = t.Listed
	}
	if !l.apart() {
		return nil
	}
	err := metastore.LoadAll(ctx, l.store, grantTable, func(_ string, v *grantRecord) error {
		if t := targets[v.Target]; t != nil && len(t.Listed) == 0 {
			t.Grants = append(t.Grants, v.SealedGrant) // keys are in the order of names
		}
		return nil
	})
	if err != nil {
		return err
	}
	return l.move(ctx, targets)
}

// move moves entries from the records of targets to records of their own. A cluster that has just reached
// level.Grants has such entries, and so has one that was restored from a backup of an earlier level. The list of a
// target is deleted with the last of its entries or after it. So an interrupted move is repeated by the next
// metaserver.
func (l *accessLists) move(ctx context.Context, targets map[string]*TargetRecord) error {
	var b metastore.Batch
	moved := 0
	room := func() error {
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
			if err := room(); err != nil {
				return err
			}
			b.Put(grantTable, grantKey(iqn, g.Name), grantRecord{iqn, g})
			moved++
		}
		if err := room(); err != nil {
			return err
		}
		t.Listed = nil
		b.Put(targetTable, iqn, t)
	}
	if moved > 0 {
		l.log.Info("access entries have records of their own", zap.Int("entries", moved))
	}
	return l.store.Commit(ctx, &b)
}

// put stores a new or changed entry g of target t. list is the access list with it. x stores t afterwards.
func (l *accessLists) put(x *metastore.Tx, t *TargetRecord, list []SealedGrant, g SealedGrant) {
	if l.set(t, list); l.apart() {
		x.Put(grantTable, grantKey(t.IQN, g.Name), grantRecord{t.IQN, g})
	}
}

// delete deletes the entry of an initiator from target t. list is the access list without it. x stores t
// afterwards.
func (l *accessLists) delete(x *metastore.Tx, t *TargetRecord, list []SealedGrant, initiator string) {
	if l.set(t, list); l.apart() {
		x.Delete(grantTable, grantKey(t.IQN, initiator))
	}
}

func (l *accessLists) set(t *TargetRecord, list []SealedGrant) {
	t.Grants = list
	if !l.apart() {
		t.Listed = list
	}
}

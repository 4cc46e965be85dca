package catalog

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// deletedTargetsMax bounds the records of deleted targets. The oldest is dropped first.
const deletedTargetsMax = 1000

// deletedTarget is the record of a deleted target. Hosts take a new target with the same iSCSI name for the old one, so
// it inherits the freed LUNs. The record also keeps a description from bringing the target back.
type deletedTarget struct {
	IQN           string `json:"iqn"`
	Freed         []LUN  `json:"freed"`
	EarlierUnmaps []LUN  `json:"earlier_unmaps,omitempty"`
	DeletedUnixMs int64  `json:"deleted_unix_ms"`
	Deleted       Stamp  `json:"deleted,omitzero"`
}

// loadDeleted reads the records of deleted targets.
func (ts *Targets) loadDeleted(ctx context.Context) error {
	return metastore.LoadAll(ctx, ts.cat.o.Store, deletedTargetTable, func(_ string, d *deletedTarget) error {
		ts.mu.deleted[d.IQN] = d
		return nil
	})
}

// newRecord returns the record for a new target. The caller holds the turn.
func (ts *Targets) newRecord(iqn string) *TargetRecord {
	t := &TargetRecord{IQN: iqn, CreatedUnixMs: ts.cat.o.Now().UnixMilli(), Created: ts.cat.Describer.stamp()}
	if d := ts.mu.deleted[iqn]; d != nil {
		t.Freed, t.EarlierUnmaps = slices.Clone(d.Freed), slices.Clone(d.EarlierUnmaps)
	}
	return t
}

// forget adds the removal of a target without LUNs to x, and keeps its freed LUNs and the Stamp of its deletion, which may
// be zero.
func (ts *Targets) forget(x *metastore.Tx, t *TargetRecord, at Stamp) {
	x.Delete(targetTable, t.IQN)
	x.Apply(func() { ts.setLocked(t.IQN, nil) })

	deletedBefore := ts.mu.deleted[t.IQN] != nil
	if len(t.Freed) == 0 && len(t.EarlierUnmaps) == 0 && at == (Stamp{}) {
		if deletedBefore {
			ts.dropDeleted(x, t.IQN)
		}
		return
	}

	if !deletedBefore && len(ts.mu.deleted) >= deletedTargetsMax {
		oldest := slices.MinFunc(slices.Collect(maps.Values(ts.mu.deleted)), func(a, b *deletedTarget) int {
			return cmp.Compare(a.DeletedUnixMs, b.DeletedUnixMs)
		})
		ts.dropDeleted(x, oldest.IQN)
	}
	d := &deletedTarget{IQN: t.IQN, Freed: t.Freed, EarlierUnmaps: t.EarlierUnmaps, DeletedUnixMs: ts.cat.o.Now().UnixMilli(), Deleted: at}
	x.Put(deletedTargetTable, d.IQN, d)
	x.Apply(func() { ts.mu.deleted[d.IQN] = d })
}

func (ts *Targets) dropDeleted(x *metastore.Tx, iqn string) {
	x.Delete(deletedTargetTable, iqn)
	x.Apply(func() { delete(ts.mu.deleted, iqn) })
}

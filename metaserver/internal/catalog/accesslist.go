package catalog

import (
	"context"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// grantRecord is the record of an access list entry.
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

// load reads the access entries. If a target's record has a list, that list is complete; see stored_old.go.
func (l *accessLists) load(ctx context.Context, targets map[string]*TargetRecord) error {
	for _, t := range targets {
		t.Grants = t.Listed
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
	return l.moveListed(ctx, targets)
}

// put stores the new or changed entry g of target t. list is the access list including g. The caller must add t to x
// afterwards.
func (l *accessLists) put(x *metastore.Tx, t *TargetRecord, list []SealedGrant, g SealedGrant) {
	t.Grants = list
	x.Put(grantTable, grantKey(t.IQN, g.Name), grantRecord{t.IQN, g})
}

// delete removes an initiator's entry from target t. list is the access list without it. The caller must add t to x
// afterwards.
func (l *accessLists) delete(x *metastore.Tx, t *TargetRecord, list []SealedGrant, initiator string) {
	t.Grants = list
	x.Delete(grantTable, grantKey(t.IQN, initiator))
}

// deleteAll removes all entries from target t. The caller must add t or its removal to x afterwards.
func (l *accessLists) deleteAll(x *metastore.Tx, t *TargetRecord) {
	if len(t.Grants) > 0 {
		x.DeleteAll(grantTable, grantKey(t.IQN, ""))
	}
	t.Grants = nil
}

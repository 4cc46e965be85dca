package election

import (
	"context"
	"encoding/hex"
	"encoding/json"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// release revokes the lease of the previous process on the data directory, which the term file proves to have exited.
// It does so only if the candidate key of that lease names that process's instance, so a note about another etcd,
// another cluster or an expired lease has no effect. It returns nil if nothing is left to do.
func (e *Election) release(ctx context.Context, m *TermFile) error {
	note, ok := m.previous()
	if !ok || note.Prefix != e.o.Prefix || note.Instance == e.instance {
		return nil
	}
	r, err := e.o.Etcd.Get(ctx, e.keyOf(clientv3.LeaseID(note.Lease)))
	switch {
	case err != nil:
		return err
	case r.Header.GetClusterId() != note.Etcd || len(r.Kvs) != 1:
		return nil
	}
	var c Candidate
	_ = json.Unmarshal(r.Kvs[0].Value, &c) // a value that is not a candidate names no instance
	if c.Instance != hex.EncodeToString(note.Instance[:]) {
		return nil
	}
	if err := e.revoke(ctx, clientv3.LeaseID(r.Kvs[0].Lease)); err != nil { // the short or the long one
		return err
	}
	e.o.Log.Info("revoked the lease of the previous process, which was killed", zap.String("instance", c.Instance))
	return nil
}

package etcdclient

import (
	"context"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Txn is a transaction that takes effect at most once: Then makes If false, and Else only reads.
type Txn struct {
	If         []clientv3.Cmp
	Then, Else []clientv3.Op
}

// Commit sends a transaction with Write. retried reports whether there were several attempts, so that one without a
// response may have taken effect.
//
// etcd gives up on a write after 7 s, and may apply it later. A retry therefore first tests the condition with a read,
// which costs no sync.
func (m *Client) Commit(ctx context.Context, t Txn) (r *clientv3.TxnResponse, retried bool, err error) {
	var attempts atomic.Int64
	r, err = Write(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.TxnResponse, error) {
		number := attempts.Add(1)
		if number > 1 {
			r, err := c.Txn(ctx).If(t.If...).Else(t.Else...).Commit()
			if err != nil || !r.Succeeded {
				return r, err
			}
		}
		return c.Txn(ctx).If(t.If...).Then(t.Then...).Else(t.Else...).Commit()
	})
	return r, attempts.Load() > 1, err
}

package etcdmembers

import (
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// absentKey is never stored. Deleting it adds an entry to etcd's log and changes nothing, even when etcd is full.
const absentKey = "ashlar-absent-key"

// durableMax bounds that deletion, which waits for the syncs of a majority.
const durableMax = time.Minute

// isDurable reports whether makeDurable has succeeded for members in this term.
func (c *Controller) isDurable(members []*metav1.EtcdPeer) bool {
	return slices.EqualFunc(members, c.durable, func(a, b *metav1.EtcdPeer) bool {
		return a.GetId() == b.GetId() && a.GetLearner() == b.GetLearner()
	})
}

// makeDurable returns once a majority of the voters would still know members after a power cut.
//
// An etcd member syncs its commit index only together with new entries. If a change of the membership is the last entry,
// a restart can bring back the previous membership, whose quorum may no longer exist. So each change is followed by
// another entry. The first round of a term adds one too, because the previous term may have ended in between.
func (c *Controller) makeDurable(ctx context.Context, members []*metav1.EtcdPeer) error {
	ctx, cancel := context.WithTimeout(ctx, durableMax)
	defer cancel()
	_, err := etcdclient.Write(ctx, c.o.Etcd, func(ctx context.Context, e *clientv3.Client) (*clientv3.DeleteResponse, error) {
		return e.Delete(ctx, absentKey)
	})
	if err != nil {
		return fmt.Errorf("make the membership durable: %w", err)
	}
	c.durable = members
	return nil
}

package etcdmembers

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// deletions counts the deletions that it accepts.
type deletions struct {
	clientv3.KV
	count int
	err   error
}

func (d *deletions) Delete(context.Context, string, ...clientv3.OpOption) (*clientv3.DeleteResponse, error) {
	if d.err == nil {
		d.count++
	}
	return &clientv3.DeleteResponse{}, d.err
}

// TestMakeDurable: each new membership is followed by one entry. TestPromotionSurvivesKill of package etcdmember shows
// its effect on etcd.
func TestMakeDurable(t *testing.T) {
	kv := &deletions{}
	c := New(Options{Etcd: etcdclient.Of(&clientv3.Client{KV: kv})})
	for _, step := range []struct {
		name    string
		members []*metav1.EtcdPeer
		err     error
		want    int
	}{
		{"a new term", []*metav1.EtcdPeer{{Id: 1}, {Id: 2, Learner: true}}, nil, 1},
		{"no change", []*metav1.EtcdPeer{{Id: 1}, {Id: 2, Learner: true}}, nil, 1},
		{"a promotion that etcd cannot follow up", []*metav1.EtcdPeer{{Id: 1}, {Id: 2}}, rpctypes.ErrCorrupt, 1},
		{"the next round", []*metav1.EtcdPeer{{Id: 1}, {Id: 2}}, nil, 2},
		{"a removal", []*metav1.EtcdPeer{{Id: 2}}, nil, 3},
	} {
		kv.err = step.err
		var err error
		if !c.isDurable(step.members) {
			err = c.makeDurable(t.Context(), step.members)
		}
		if !errors.Is(err, step.err) || kv.count != step.want {
			t.Fatalf("%s: %d entries and the error %v, want %d and %v", step.name, kv.count, err, step.want, step.err)
		}
	}
}

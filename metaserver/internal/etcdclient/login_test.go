package etcdclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// TestAllOutlastsRefusal: a member that refuses immediately does not cancel the attempt at a slower one.
func TestAllOutlastsRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, list := three()
		for _, slow := range []error{nil, context.DeadlineExceeded} {
			err := m.All(t.Context(), time.Minute, func(_ context.Context, c *clientv3.Client) error {
				if c == list[0] {
					return rpctypes.ErrUserEmpty
				}
				time.Sleep(time.Second)
				return slow
			})
			if slow == nil && err != nil || slow != nil && !errors.Is(err, rpctypes.ErrUserEmpty) {
				t.Errorf("the others return %v: %v", slow, err)
			}
		}
	})
}

// TestUserWithoutRoot: a stream logs in when it is the first call, and after its token has expired. A denied
// compaction does not count as an etcd that cannot be used.
func TestUserWithoutRoot(t *testing.T) {
	ca := newAuthority(t, "ours")
	cert, key := ca.sign("metaserver", time.Hour)
	o := Options{Endpoints: []string{"https://" + startEtcd(t, ca)}, CA: ca.file, Cert: cert, Key: key}
	setup := must(put(t, o))(t).Current()
	lease := must(setup.Grant(t.Context(), 600))(t).ID
	addUsers(t, setup)
	o.PasswordFile = text(t, "root's")
	o.User = "root"
	root := must(put(t, o))(t).Current()
	o.PasswordFile = text(t, "secret 1 ")
	o.User = "ashlar"
	o.Log = zap.NewNop()
	m := must(New(o))(t)
	defer m.Close()
	renew := func() error {
		s := must(pb.NewLeaseClient(m.Current().ActiveConnection()).LeaseKeepAlive(t.Context()))(t)
		_ = s.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}) // Recv returns the reason
		_, err := s.Recv()
		return err
	}
	if err := renew(); err != nil {
		t.Errorf("the first call: %v", err)
	}
	must(root.UserChangePassword(t.Context(), "ashlar", "secret 1 "))(t) // revokes the user's tokens
	if first, second := renew(), renew(); !errors.Is(first, ErrTokenExpired) || second != nil {
		t.Errorf("with an expired token: %v, then %v", first, second)
	}
	if _, err := m.Current().Compact(t.Context(), 2); !errors.Is(err, rpctypes.ErrPermissionDenied) || m.Problem() != nil {
		t.Errorf("a compaction: %v; trouble: %v", err, m.Problem())
	}
}

package metaserver_test

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// TestSecondRegistration: a process whose log has grown registers again, with its position or without. Older copies are
// still refused.
func TestSecondRegistration(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d := start(t, testConfig(), metaserver.Options{})
		eventually(t, "the metaserver is active", d.Active)
		node := dial(t, d.address).Node()
		register := func(run, origin, position uint64) error {
			_, err := node.RegisterChunkserver(t.Context(), &metav1.RegisterChunkserverRequest{
				Uuid: append(make([]byte, 15), 1), Address: "127.0.0.1:1", Level: uint32(level.Newest), Run: run, LogOrigin: origin, LogPosition: position,
			})
			return err
		}
		beat := func(position uint64) error {
			_, err := node.ChunkserverHeartbeat(t.Context(), &metav1.ChunkserverHeartbeatRequest{
				Id: 1, Level: uint32(level.Newest), Run: 11, LogOrigin: 100, LogPosition: position,
			})
			return err
		}
		for i, err := range []error{register(11, 100, 100), beat(150), register(11, 100, 0), beat(150), register(11, 100, 160)} {
			if err != nil {
				t.Fatalf("call %d: %v", i, err)
			}
		}
		wantCode(t, register(11, 100, 155), codes.PermissionDenied, "older copy") // the machine was set back with the process
		wantCode(t, beat(155), codes.PermissionDenied, "older copy")
		wantCode(t, register(12, 100, 0), codes.PermissionDenied, "older copy")
		wantCode(t, register(12, 100, 900), codes.PermissionDenied, "older copy")
	})
}

// TestGatewayRegistersAgain: a retry stores nothing, so it succeeds even if a write takes longer than the gateway waits.
func TestGatewayRegistersAgain(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d := start(t, testConfig(), metaserver.Options{})
		node := dial(t, d.address).Node()
		for range 2 {
			must(node.RegisterGateway(t.Context(), &metav1.RegisterGatewayRequest{Level: known, Name: "g"}))(t)
		}
		r := must(etcdClient(t).Get(t.Context(), prefix+"gateway/", clientv3.WithPrefix()))(t)
		if len(r.Kvs) != 1 || r.Kvs[0].Version != 1 {
			t.Errorf("stored: %v", r.Kvs)
		}
	})
}

package console

import (
	"context"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestAnonymousVisitorStaysInTheCluster: in a mixed cluster, a learned address now belongs to an open cluster.
func TestAnonymousVisitorStaysInTheCluster(t *testing.T) {
	cluster := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	var strayed atomic.Int32
	own := serveRecorder(t, cluster)
	other := metatest.Serve(t, nil, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		strayed.Add(1)
		return s.SendMsg(&emptypb.Empty{})
	}))
	learned := []string{other, own.address}
	machine := cluster.Machine(t, trust.Metaserver)
	check(t, trust.AddMetaservers(machine.Dir(), learned))
	user := trust.User(&trust.Invitation{Authority: trust.Sum(cluster.Authority.Certificate.Raw), Secret: "secret"})
	for name, o := range map[string]Options{"machine": {Identity: machine, Stored: true}, "context": {Identity: user, Metaservers: learned}} {
		o.Listen = "127.0.0.1:0"
		c, err := Listen(o)
		check(t, err)
		ctx, conn, err := c.connect(t.Context(), "")
		check(t, err)
		_, err = metav1.NewAdminClient(conn).DeletePool(ctx, &metav1.DeletePoolRequest{})
		if calls, n := own.take(), strayed.Swap(0); err != nil || n > 0 || len(calls) == 0 || calls[len(calls)-1] != (call{method: "DeletePool"}) {
			t.Errorf("%s: the cluster got %+v, and the other one %d calls: %v", name, calls, n, err)
		}
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		check(t, c.Run(ctx))
	}
}

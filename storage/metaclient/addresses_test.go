package metaclient

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// listing makes a fake name metaservers in each response.
func listing(addresses ...string) grpc.ServerOption {
	return grpc.ChainUnaryInterceptor(func(ctx context.Context, q any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		_ = grpc.SetTrailer(ctx, metadata.MD{MetaserversKey: addresses})
		return next(ctx, q)
	})
}

func dialed(t *testing.T, o Options, addresses ...string) *Client {
	t.Helper()
	c, err := Dial(addresses, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func served(t *testing.T, c *Client, by *fake) {
	t.Helper()
	if r, err := c.Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{}); err != nil || r.GetVolumes()[0].GetName() != by.address {
		t.Fatalf("%v, %v, want a response from %s", r, err, by.address)
	}
}

// TestFirstCallSkipsSilentAddresses: no attempt is spent on a machine that does not complete a connection.
func TestFirstCallSkipsSilentAddresses(t *testing.T) {
	silent, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	f := serve(t)
	var tried []string
	note := grpc.WithUnaryInterceptor(func(ctx context.Context, method string, q, r any, cc *grpc.ClientConn, call grpc.UnaryInvoker, o ...grpc.CallOption) error {
		if method == metav1.Admin_ListVolumes_FullMethodName {
			tried = append(tried, cc.Target())
		}
		return call(ctx, method, q, r, cc, o...)
	})
	served(t, dialed(t, Options{DialOptions: []grpc.DialOption{note}}, silent.Addr().String(), f.address), f)
	if !slices.Equal(tried, []string{"passthrough:///" + f.address}) {
		t.Errorf("the call went to %v", tried)
	}
}

// TestStoredAddressOfAnotherCluster: in a mixed cluster, a stored address now belongs to an open cluster, and another one
// to a closed cluster. The client uses neither, and finds its own when the file names it.
func TestStoredAddressOfAnotherCluster(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cluster := trusttest.New(t, metav1.Access_ACCESS_MIXED)
		id := cluster.Machine(t, trust.Gateway)
		open := serve(t)
		closed := serve(t, trusttest.Closed(t).Machine(t, trust.Metaserver).ServerOption())
		own := serve(t, cluster.Machine(t, trust.Metaserver).ServerOption())
		if err := trust.AddMetaservers(id.Dir(), []string{open.address, closed.address}); err != nil {
			t.Fatal(err)
		}
		c := dialed(t, Options{Identity: id, Stored: true})
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if _, err := c.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); err == nil {
			t.Error("another cluster has served the call")
		}
		if err := trust.AddMetaservers(id.Dir(), []string{own.address}); err != nil {
			t.Fatal(err)
		}
		served(t, c, own)
		if n := open.count() + closed.count(); n > 0 {
			t.Errorf("other clusters got %d calls", n)
		}
	})
}

// TestListNeedsTLS: a client that can authenticate its metaservers takes a list only from one that it has authenticated.
func TestListNeedsTLS(t *testing.T) {
	cluster := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	id := cluster.Machine(t, trust.Gateway)
	plain := serve(t, listing("127.0.0.1:1"))
	secure := serve(t, listing("127.0.0.1:1"), cluster.Machine(t, trust.Metaserver).ServerOption())
	for _, tc := range []struct {
		id   *trust.Identity
		at   *fake
		want int
	}{{id, plain, 0}, {id, secure, 1}, {nil, plain, 1}} {
		c := dialed(t, Options{Identity: tc.id}, tc.at.address)
		served(t, c, tc.at)
		if len(c.Listed()) != tc.want {
			t.Errorf("with a certificate: %v, over TLS: %v: learned %v", tc.id != nil, tc.at == secure, c.Listed())
		}
	}
}

// TestOldAddressesMakeRoom: a client that has seen many metaservers come and go still follows a redirect.
func TestOldAddressesMakeRoom(t *testing.T) {
	standby, active := serve(t), serve(t)
	standby.set(active.address)
	c := dialed(t, Options{}, standby.address)
	for n := range 3 * addressesMax {
		c.redirected(fmt.Sprint("127.0.0.1:", n+1))
	}
	served(t, c, active)
	c.Learn([]string{standby.address})
	if !slices.Contains(c.Addresses(), active.address) || len(c.Addresses()) > 1+addressesMax {
		t.Errorf("after a list: %v", c.Addresses())
	}
}

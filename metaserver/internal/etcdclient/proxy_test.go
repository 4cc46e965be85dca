package etcdclient

import (
	"context"
	"net"
	"os"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// proxy is where the environment of the tests has a proxy. A process reads these variables once.
var proxy net.Listener

func TestMain(m *testing.M) {
	var err error
	if proxy, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		panic(err)
	}
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		if err := os.Setenv(name, "http://"+proxy.Addr().String()); err != nil {
			panic(err)
		}
	}
	_, _ = os.Unsetenv("NO_PROXY"), os.Unsetenv("no_proxy") // they can not fail
	os.Exit(m.Run())
}

// meets tells whether a connection reaches a listener within a time.
func meets(t *testing.T, l net.Listener, within time.Duration) bool {
	t.Helper()
	if err := l.(*net.TCPListener).SetDeadline(time.Now().Add(within)); err != nil {
		t.Fatal(err)
	}
	nc, err := l.Accept()
	if err == nil {
		_ = nc.Close()
	}
	return err == nil
}

// TestNoProxy: a proxy in the environment is for the web, and not for etcd.
func TestNoProxy(t *testing.T) {
	etcd := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer etcd.Close() //nolint:errcheck // nothing is lost
	_, port, _ := net.SplitHostPort(etcd.Addr().String())
	here := "0.0.0.0:" + port // reaches this machine, and is no loopback address, for which there never is a proxy

	control := must(grpc.NewClient("passthrough:///"+here, grpc.WithTransportCredentials(insecure.NewCredentials())))(t)
	control.Connect()
	if !meets(t, proxy, 10*time.Second) {
		t.Fatal("a client without our options does not use the proxy, so this test shows nothing")
	}
	_ = control.Close() // nothing is lost
	for meets(t, proxy, 100*time.Millisecond) {
	}
	for _, endpoint := range []string{here, "http://" + here, "https://" + here} {
		m := must(New(Options{Endpoints: []string{endpoint}, Log: zap.NewNop()}))(t)
		asked := make(chan error, 1)
		go func() {
			asked <- m.Once(t.Context(), 5*time.Second, func(ctx context.Context, c *clientv3.Client) error {
				_, err := c.Get(ctx, "x")
				return err
			})
		}()
		if !meets(t, etcd, 10*time.Second) {
			t.Errorf("%s: etcd has seen no connection", endpoint)
		}
		if meets(t, proxy, 10*time.Millisecond) {
			t.Errorf("%s: the proxy has seen a connection", endpoint)
		}
		if err := m.Close(); err != nil {
			t.Error(err)
		}
		if err := <-asked; err == nil {
			t.Error("a call without an etcd has an answer")
		}
	}
}

package metaserver_test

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
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

func TestMain(m *testing.M) {
	if env := os.Getenv(childEnv); env != "" {
		os.Exit(child(env))
	}
	if env := os.Getenv(memberEnv); env != "" {
		os.Exit(etcdMember(env))
	}
	os.Exit(m.Run())
}

// onlyTo makes a client that asks one metaserver and follows nothing.
func onlyTo(t *testing.T, address string) metav1.AdminClient {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+address, simulated, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, call grpc.UnaryInvoker, o ...grpc.CallOption) error {
			return call(metadata.AppendToOutgoingContext(ctx, metaclient.ProtocolKey, metaclient.Protocol), method, req, reply, cc, o...)
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return metav1.NewAdminClient(conn)
}

// plain connects without the metadata of the protocol.
func plain(t *testing.T, address string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+address, simulated, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// daemon is a metaserver without other daemons, for tests that control its configuration and certificate.
type daemon struct {
	*metaserver.Server
	cfg      metaserver.Config
	identity *trust.Identity
	address  string
	cancel   context.CancelFunc
	done     chan struct{}
}

// etcdAddress is where the etcd of a test in virtual time listens.
const etcdAddress = "10.0.0.250:2379"

// prefix begins the keys of the cluster in etcd.
const prefix = "/ashlar/main/"

// withEtcd runs a parallel test in virtual time, with an empty etcd.
func withEtcd(t *testing.T, f func(*testing.T, *testetcd.Etcd)) {
	t.Helper()
	t.Parallel()
	simnet.Test(t, func(t *testing.T) { f(t, testetcd.New(t, etcdAddress)) })
}

// loseEtcd restarts etcd without its data.
func loseEtcd(etcd *testetcd.Etcd) {
	etcd.Wipe()
	etcd.Start()
}

// simulated makes a gRPC client use the simulated network.
var simulated = grpc.WithContextDialer(network.Dialer(&net.Dialer{}))

// testConfig is the default configuration with few copysets, and without a directory.
func testConfig() metaserver.Config {
	c := metaserver.Default()
	c.Dir = ""
	c.Etcd = []string{etcdAddress}
	c.CopysetsPerChunkserver = 4
	return c
}

func start(t *testing.T, cfg metaserver.Config, o metaserver.Options) *daemon {
	t.Helper()
	return startAt(t, cfg, o, "127.0.0.1:0")
}

func startAt(t *testing.T, cfg metaserver.Config, o metaserver.Options, address string) *daemon {
	t.Helper()
	l, err := network.Listen(address)
	if err != nil {
		t.Fatal(err)
	}
	d := &daemon{address: l.Addr().String(), identity: o.Identity, done: make(chan struct{})}
	cfg.Listen = d.address
	cfg.Name = d.address
	o.Listener = l
	d.cfg = cfg
	if testing.Verbose() && o.Log == nil {
		o.Log, _ = zap.NewDevelopment(zap.AddStacktrace(zap.FatalLevel))
	}
	if d.Server, err = metaserver.New(cfg, o); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	d.cancel = cancel
	go func() {
		defer close(d.done)
		_ = d.Run(ctx)
	}()
	t.Cleanup(func() { d.stop(t) })
	return d
}

func (d *daemon) stop(t *testing.T) {
	t.Helper()
	d.cancel()
	select {
	case <-d.done:
	case <-time.After(time.Minute):
		t.Error("the metaserver did not stop")
	}
}

func dial(t *testing.T, addresses ...string) *metaclient.Client {
	t.Helper()
	c, err := metaclient.Dial(addresses, metaclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func etcdClient(t *testing.T) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{etcdAddress}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{simulated}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// eventually waits for a condition.
var eventually = testenv.Poll{Pause: func(waited time.Duration) time.Duration { return max(100*time.Millisecond, waited/10) }}.Eventually

// known is the feature level in the messages that tests send.
const known = uint32(level.Newest)

// Package testetcd runs a real etcd of one member in virtual time. Only tests import it.
package testetcd

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// Etcd is a member without listeners of its own, which would be real sockets. Its API is served on the simulated network.
type Etcd struct {
	// Address is the HOST:PORT for clients.
	Address string
	// Node is the member's place in the network.
	Node *simnet.Node

	t          testing.TB
	dir        string
	etcd       *embed.Etcd // nil while stopped
	server     *grpc.Server
	writeDelay atomic.Int64
	quota      int64
}

// shrinkLog saves the preallocation of 64 MiB at each start.
var shrinkLog = sync.OnceFunc(func() { wal.SegmentSizeBytes = 1 << 20 })

// New starts an empty etcd at an IP:PORT, until the test ends. Call it inside simnet.Test.
func New(t testing.TB, address string) *Etcd {
	t.Helper()
	shrinkLog()
	at := netip.MustParseAddrPort(address)
	e := &Etcd{Address: address, Node: simnet.Current().NewNode(at.Addr().String(), at.Port()), t: t, dir: t.TempDir()}
	t.Cleanup(e.Stop)
	e.Start()
	return e
}

// Start starts a stopped etcd with its data, and waits until it serves.
func (e *Etcd) Start() {
	e.t.Helper()
	if e.etcd != nil {
		return
	}
	cfg := embed.NewConfig()
	cfg.Dir = e.dir
	cfg.ListenClientUrls = nil
	cfg.ListenPeerUrls = nil
	cfg.UnsafeNoFsync = true
	cfg.QuotaBackendBytes = e.quota
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	// These timers would take most of the CPU time of an idle member.
	cfg.TickMs = 500
	cfg.ElectionMs = 2500
	cfg.BackendBatchInterval = 10 * time.Second
	etcd, err := embed.StartEtcd(cfg)
	if err != nil {
		e.t.Fatal(err)
	}
	e.etcd = etcd
	<-etcd.Server.ReadyNotify()
	e.server = v3rpc.Server(etcd.Server, nil, e.delayWrites)
	listener, err := network.Listen(e.Address)
	if err != nil {
		e.t.Fatal(err)
	}
	go e.server.Serve(listener) //nolint:errcheck // Stop ends it
}

// Stop closes all connections and stops etcd. Its data stays.
func (e *Etcd) Stop() {
	if e.etcd == nil {
		return
	}
	e.server.Stop()
	e.etcd.Close()
	e.etcd = nil
}

// Running reports whether etcd is started.
func (e *Etcd) Running() bool { return e.etcd != nil }

// Wipe stops etcd and discards its data.
func (e *Etcd) Wipe() {
	e.Stop()
	e.dir = e.t.TempDir()
	e.t.Cleanup(e.Stop) // before the directory is removed
}

// Save restarts etcd, and returns a function that stops it and puts its present data back, as the snapshot of a virtual machine does.
func (e *Etcd) Save() (revert func()) {
	e.t.Helper()
	e.Stop()
	saved := e.t.TempDir()
	if err := os.CopyFS(saved, os.DirFS(e.dir)); err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(e.Stop) // before the directory is removed
	e.Start()
	return func() {
		e.Stop()
		e.dir = saved
	}
}

// SetWriteDelay delays the response to each write, like a slow disk. The write takes effect even if its caller gives up.
func (e *Etcd) SetWriteDelay(d time.Duration) { e.writeDelay.Store(int64(d)) }

func (e *Etcd) delayWrites(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	reply, err := handle(ctx, request)
	switch path.Base(info.FullMethod) {
	case "Put", "Txn", "DeleteRange", "LeaseGrant", "LeaseRevoke", "Compact":
		time.Sleep(time.Duration(e.writeDelay.Load()))
	}
	return reply, err
}

// Client returns a client that is closed when the test ends. Its Watch and KeepAlive stop virtual time.
func (e *Etcd) Client() *clientv3.Client {
	e.t.Helper()
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{e.Address},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(network.Dialer(&net.Dialer{}))},
	})
	if err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() { _ = client.Close() })
	return client
}

//go:build e2e

package disks

import (
	"context"
	"errors"
	"net/url"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/scripts/freeport"
)

// startMeta starts an etcd and a metaserver that is quick to act, and returns its address.
func startMeta(t *testing.T, name string) string {
	t.Helper()
	c := metaserver.Default()
	c.Dir, c.Etcd, c.Cluster, c.Lease, c.Listen = "", []string{startEtcd(t)}, name, 2*time.Second, freeport.Address(t)
	c.CopysetsPerChunkserver, c.CopysetSettle, c.DownAfter, c.RecoverAfter = 4, 200*time.Millisecond, 2*time.Second, 0
	c.OperationsPerChunkserver, c.LeaderMoves, c.Balance = 4, 100*time.Millisecond, false
	m, err := metaserver.New(c, metaserver.Options{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	return c.Listen
}

// startEtcd starts an etcd with one member and returns its address.
func startEtcd(t *testing.T) string {
	t.Helper()
	cfg := embed.NewConfig()
	cfg.Dir, cfg.LogLevel, cfg.UnsafeNoFsync = t.TempDir(), "fatal", true
	local, peer := url.URL{Scheme: "http", Host: freeport.Address(t)}, url.URL{Scheme: "http", Host: freeport.Address(t)}
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{local}, []url.URL{local}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Close)
	select {
	case <-e.Server.ReadyNotify():
	case <-time.After(20 * time.Second):
		t.Fatal("etcd does not start")
	}
	return local.Host
}

// long skips a test under -short.
func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
}

// eventually polls until f is true. Its limit only guards against a hang.
func eventually(t *testing.T, what string, f func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !f(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not in time: %s", what)
		}
	}
}

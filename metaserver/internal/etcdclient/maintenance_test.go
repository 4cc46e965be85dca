package etcdclient

import (
	"bytes"
	"context"
	"errors"
	"net/url"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

// start starts an etcd that takes quota bytes, and a Maintainer for it.
func start(t *testing.T, quota int64) (*Maintainer, *clientv3.Client) {
	t.Helper()
	cfg := embed.NewConfig()
	cfg.Dir = t.TempDir()
	cfg.QuotaBackendBytes = quota
	cfg.UnsafeNoFsync = true
	client := url.URL{Scheme: "http", Host: freeport.Address(t)}
	peer := url.URL{Scheme: "http", Host: freeport.Address(t)}
	cfg.ListenClientUrls = []url.URL{client}
	cfg.AdvertiseClientUrls = []url.URL{client}
	cfg.ListenPeerUrls = []url.URL{peer}
	cfg.AdvertisePeerUrls = []url.URL{peer}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		t.Fatal(err)
	}
	<-e.Server.ReadyNotify()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{client.Host}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	u := NewMaintainer(c, fixed(client.Host), "record", zap.NewNop())
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); u.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done; _ = c.Close(); e.Close() })
	return u, c
}

func putValues(t *testing.T, c *clientv3.Client, b []byte) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := c.Put(ctx, "record", string(b))
	return err
}

// TestGrowth: a record of 1 MiB that changes 20 times each second takes little more space than it needs.
func TestGrowth(t *testing.T) {
	if testing.Short() { // metaserver.TestEtcdFillsUp also covers compaction after growth
		t.Skip("long test: run make test-long")
	}
	t.Parallel()
	u, c := start(t, 1<<30)
	for range 200 {
		if err := putValues(t, c, bytes.Repeat([]byte{1}, 1<<20)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	all, full := u.Members()
	t.Logf("%+v", all)
	if full || all[0].Size > 150<<20 || all[0].Quota != 1<<30 {
		t.Errorf("full: %v, %+v", full, all)
	}
}

// TestFull: etcd has reached its quota with old versions of a record. It takes changes again without any help.
func TestFull(t *testing.T) {
	if testing.Short() { // metaserver.TestFailoverWhenFull also covers a full etcd
		t.Skip("long test: run make test-long")
	}
	t.Parallel()
	u, c := start(t, 48<<20)
	var err error
	for range 200 {
		if err = putValues(t, c, bytes.Repeat([]byte{1}, 1<<20)); err != nil {
			break
		}
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Fatalf("after 200 MiB: %v", err)
	}
	told := false
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		_, full := u.Members()
		told = told || full
		if told && !full {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("full: %v", full)
		}
	}
	if err := putValues(t, c, []byte("small")); err != nil {
		t.Error(err)
	}
}

// compactions is an etcd that notes up to which revision it was compacted last.
type compactions struct {
	maintenanceClient
	last int64
}

func (c *compactions) Compact(_ context.Context, revision int64, _ ...clientv3.CompactOption) (*clientv3.CompactResponse, error) {
	c.last = revision
	return nil, nil //nolint:nilnil // nobody reads it
}

// TestRestored: an etcd that was restored from a backup, with lower revisions, is compacted as before.
func TestRestored(t *testing.T) {
	c := &compactions{}
	u := NewMaintainer(c, fixed("a"), "record", zap.NewNop())
	now := time.Now()
	for _, first := range []int64{1000, 10, 500} {
		c.last = 0
		for i := range int64(3) {
			now = now.Add(historyKept)
			u.compact(t.Context(), now, first+i)
		}
		if c.last != first+1 {
			t.Errorf("compacted up to %d, want %d", c.last, first+1)
		}
	}
}

// fixed returns endpoints that never change.
func fixed(endpoints ...string) func() []string { return func() []string { return endpoints } }

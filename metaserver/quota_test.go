package metaserver

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdtest"
	"github.com/ashlar-storage/ashlar/scripts/freeport"
)

// TestAllowWritesOneEntry: a new access entry does not write the earlier entries of its target again.
func TestAllowWritesOneEntry(t *testing.T) {
	_, _, admin := cluster(t, "one-entry")
	const iqn, hosts = "iqn.2026-11.com.example:t", 20
	must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}))(t)
	for i := range hosts {
		must(admin.AllowInitiator(t.Context(), &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: initiatorName(i)}}))(t)
	}
	var writes int64
	for _, kv := range must(etcdClient(t).Get(t.Context(), "/ashlar/one-entry/", clientv3.WithPrefix()))(t).Kvs {
		if strings.Contains(string(kv.Value), initiatorName(0)) {
			writes = max(writes, kv.Version)
		}
	}
	if writes != 1 {
		t.Errorf("the record with the first of %d entries was written %d times", hosts, writes)
	}
}

// TestEtcdFillsUp fills an etcd almost to its quota. The metrics have the quota. The metaserver compacts. The status warns.
func TestEtcdFillsUp(t *testing.T) {
	t.Parallel()
	const quota, record = 48 << 20, 256 << 10
	own := etcdtest.Config(t.TempDir(), must(freeport.Find(1))(t))
	own.QuotaBackendBytes = quota
	e := must(embed.StartEtcd(own))(t)
	t.Cleanup(e.Close)
	cfg, metrics := testConfig("fills"), prometheus.NewRegistry()
	cfg.Etcd = []string{e.Clients[0].Addr().String()}
	d := start(t, cfg, Options{Registry: metrics})
	eventually(t, "it is active", d.Active)
	t.Run("metrics", func(t *testing.T) {
		eventually(t, "the metrics have the size and the quota of etcd", func() bool {
			gauges := map[string]float64{}
			for _, f := range must(metrics.Gather())(t) {
				gauges[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
			}
			return gauges["ashlar_metaserver_etcd_size_bytes"] > 0 && gauges["ashlar_metaserver_etcd_quota_bytes"] == quota
		})
	})
	c := must(clientv3.New(clientv3.Config{Endpoints: cfg.Etcd, Logger: zap.NewNop()}))(t)
	defer c.Close()
	for i := 0; i < quota/record && e.Server.Backend().Size() < quota*92/100; i++ {
		must(c.Put(t.Context(), fmt.Sprint("filler", i), strings.Repeat("f", record)))(t)
		e.Server.Backend().ForceCommit() // the size counts only committed records
	}
	t.Run("compaction", func(t *testing.T) {
		eventually(t, "etcd is compacted", func() bool {
			_, err := c.Get(t.Context(), "filler", clientv3.WithRev(1))
			return errors.Is(err, rpctypes.ErrCompacted)
		})
	})
	t.Run("status", func(t *testing.T) {
		admin := onlyTo(t, d.address)
		eventually(t, "the status warns of the quota", func() bool { return tells(t, admin, "of a quota of 48 MiB") })
	})
}

// TestFailoverWhenFull: old versions have filled etcd, and no metaserver is active. The next one makes room and takes over.
func TestFailoverWhenFull(t *testing.T) {
	t.Parallel()
	own := etcdtest.Config(t.TempDir(), must(freeport.Find(1))(t))
	own.QuotaBackendBytes = 8 << 20
	e := must(embed.StartEtcd(own))(t)
	t.Cleanup(e.Close)
	cfg := testConfig("full")
	cfg.Etcd = []string{e.Clients[0].Addr().String()}
	c := must(clientv3.New(clientv3.Config{Endpoints: cfg.Etcd, Logger: zap.NewNop()}))(t)
	defer c.Close()
	var err error
	for i := 0; i < 100 && err == nil; i++ {
		_, err = c.Put(t.Context(), "filler", strings.Repeat("f", 256<<10))
		e.Server.Backend().ForceCommit()
	}
	if !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Fatalf("etcd is not full: %v", err)
	}
	d := start(t, cfg, Options{})
	for until := time.Now().Add(time.Minute); !d.Active(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(until) {
			t.Fatal("no metaserver becomes active")
		}
	}
}

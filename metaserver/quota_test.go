package metaserver_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// TestAllowWritesOneEntry: a new access entry does not write the earlier entries of its target again.
func TestAllowWritesOneEntry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Open: true})
		admin := c.Admin
		const iqn, hosts = "iqn.2026-11.com.example:t", 20
		must(admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		for i := range hosts {
			must(admin.AllowInitiator(t.Context(), &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: initiatorName(i)}}))(t)
		}
		var writes int64
		for _, kv := range must(etcdClient(t).Get(t.Context(), prefix, clientv3.WithPrefix()))(t).Kvs {
			if strings.Contains(string(kv.Value), initiatorName(0)) {
				writes = max(writes, kv.Version)
			}
		}
		if writes != 1 {
			t.Errorf("the record with the first of %d entries was written %d times", hosts, writes)
		}
	})
}

// TestEtcdFillsUp fills an etcd almost to its quota. The metrics have the quota. The metaserver compacts. The status warns.
func TestEtcdFillsUp(t *testing.T) {
	testenv.Slow(t)
	withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
		const quota, record = 48 << 20, 256 << 10
		etcd.SetQuota(quota)
		cfg := testConfig()
		metrics := prometheus.NewRegistry()
		d := start(t, cfg, metaserver.Options{Registry: metrics})
		eventually(t, "it is active", d.Active)
		eventually(t, "the metrics have the size and the quota of etcd", func() bool {
			gauges := map[string]float64{}
			for _, f := range must(metrics.Gather())(t) {
				gauges[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
			}
			return gauges["ashlar_metaserver_etcd_size_bytes"] > 0 && gauges["ashlar_metaserver_etcd_quota_bytes"] == quota
		})
		c := etcdClient(t)
		for i := 0; i < quota/record && etcd.Server().Backend().Size() < quota*92/100; i++ {
			must(c.Put(t.Context(), fmt.Sprint("filler", i), strings.Repeat("f", record)))(t)
			etcd.Server().Backend().ForceCommit() // the size counts only committed records
		}
		eventually(t, "etcd is compacted", func() bool {
			_, err := c.Get(t.Context(), "filler", clientv3.WithRev(1))
			return errors.Is(err, rpctypes.ErrCompacted)
		})
		admin := onlyTo(t, d.address)
		eventually(t, "the status warns of the quota", func() bool { return tells(t, admin, "of a quota of 48 MiB") })
	})
}

// TestFailoverWhenFull: old versions have filled etcd, and no metaserver is active. The next one makes room and takes over.
func TestFailoverWhenFull(t *testing.T) {
	withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
		etcd.SetQuota(8 << 20)
		cfg := testConfig()
		c := etcdClient(t)
		var err error
		for i := 0; i < 100 && err == nil; i++ {
			_, err = c.Put(t.Context(), "filler", strings.Repeat("f", 256<<10))
			etcd.Server().Backend().ForceCommit()
		}
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatalf("etcd is not full: %v", err)
		}
		eventually(t, "an active metaserver", start(t, cfg, metaserver.Options{}).Active)
	})
}

// setNoSpace raises or clears the alarm with which etcd refuses every change.
func setNoSpace(t *testing.T, etcd *testetcd.Etcd, do pb.AlarmRequest_AlarmAction) {
	t.Helper()
	must(etcd.Server().Alarm(t.Context(), &pb.AlarmRequest{Action: do, MemberID: uint64(etcd.Server().MemberID()), Alarm: pb.AlarmType_NOSPACE}))(t)
}

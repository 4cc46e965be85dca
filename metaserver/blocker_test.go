package metaserver_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// statusOf asks one metaserver for the status, once.
func statusOf(t *testing.T, address string) (*metav1.ClusterStatusReply, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	st, err := dial(t, address).Admin().ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	return st, status.Convert(err).Message()
}

// TestEmptyEtcd: a metaserver that finds etcd without records founds no other cluster. It is active again when the records are back.
func TestEmptyEtcd(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig()
		cfg.Dir = t.TempDir()
		d := start(t, cfg, metaserver.Options{})
		eventually(t, "the metaserver is active", d.Active)
		eventually(t, "the id is remembered", func() bool { _, err := os.Stat(filepath.Join(cfg.Dir, "cluster-main")); return err == nil })
		was, _ := statusOf(t, d.address)
		d.stop(t)

		c := etcdClient(t)
		records := must(c.Get(t.Context(), prefix, clientv3.WithPrefix()))(t)
		must(c.Delete(t.Context(), prefix, clientv3.WithPrefix()))(t)
		d = start(t, cfg, metaserver.Options{})
		eventually(t, "the metaserver says why it is not active", func() bool {
			_, text := statusOf(t, d.address)
			return d.Active() || strings.Contains(text, "etcd has no metadata for cluster "+was.GetClusterId()) && strings.Contains(text, "ashlar recover")
		})
		if d.Active() {
			t.Error("it is active")
		}
		if r := must(c.Get(t.Context(), prefix+"cluster/id"))(t); len(r.Kvs) > 0 {
			t.Error("it has founded another cluster")
		}
		for _, kv := range records.Kvs {
			if !strings.Contains(string(kv.Key), "/election/") {
				must(c.Put(t.Context(), string(kv.Key), string(kv.Value)))(t)
			}
		}
		eventually(t, "the metaserver is active again", d.Active)
		if now, text := statusOf(t, d.address); now.GetClusterId() != was.GetClusterId() {
			t.Errorf("cluster %q, was %q %s", now.GetClusterId(), was.GetClusterId(), text)
		}
	})
}

// TestOtherSealKey: a metaserver that can open no secret on record leaves it to another one to be active, and both tell why.
func TestOtherSealKey(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		key := func(digit string) string {
			f := filepath.Join(t.TempDir(), "key")
			if err := os.WriteFile(f, []byte(strings.Repeat(digit, 64)), 0o600); err != nil {
				t.Fatal(err)
			}
			return f
		}
		cfg := testConfig()
		cfg.SealKeyFile = key("1")
		first := start(t, cfg, metaserver.Options{})
		eventually(t, "the metaserver is active", first.Active)
		admin := dial(t, first.address).Admin()
		ctx := t.Context()
		const iqn = "iqn.2026-11.com.example:t"
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
			Iqn: iqn, Initiator: &metav1.Initiator{Name: "iqn.2026-11.com.example:h", ChapUser: "u", ChapSecret: "123456789012"},
		}))(t)
		cfg.SealKeyFile = key("2")
		other := start(t, cfg, metaserver.Options{})
		eventually(t, "the other one stands by", func() bool { return other.Ready() == nil })
		first.stop(t)
		eventually(t, "the other one says why it is not active", func() bool {
			_, text := statusOf(t, other.address)
			return other.Active() || strings.Contains(text, "encrypted with another key") && strings.Contains(text, "accept-lost-secrets")
		})
		if other.Active() {
			t.Fatal("the metaserver with the other key is active")
		}
		cfg.SealKeyFile = key("1")
		third := start(t, cfg, metaserver.Options{})
		eventually(t, "one with the right key is active", third.Active)
		st, _ := statusOf(t, third.address)
		if all := strings.Join(st.GetProblems(), "\n"); !strings.Contains(all, "The metadata service "+other.address+" cannot take over: the stored CHAP secrets") {
			t.Errorf("problems: %s", all)
		}
		third.stop(t)
		other.stop(t)
		cfg.SealKeyFile = key("2")
		cfg.AcceptLostSecrets = true
		eventually(t, "one that may do without is active", start(t, cfg, metaserver.Options{}).Active)
	})
}

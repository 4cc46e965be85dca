package metaserver

import (
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
)

// growingCluster starts a metaserver whose pools grow by themselves, and a chunkserver in zone a with its copysets.
func growingCluster(t *testing.T, name string) (Config, *daemon, *world) {
	t.Helper()
	cfg, w := testConfig(name), newWorld(t, nil)
	cfg.Dir, cfg.GrowReplicas = t.TempDir(), true
	d := start(t, cfg, Options{Raiser: w})
	w.client = dial(t, d.address)
	w.add(1, "a")
	eventually(t, "a volume can be created", func() bool {
		_, err := w.client.Admin().CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "db", Size: 1 << 30})
		return err == nil
	})
	return cfg, d, w
}

func defaultPool(t *testing.T, admin metav1.AdminClient) *metav1.Pool {
	t.Helper()
	return must(admin.ShowPool(t.Context(), &metav1.ShowPoolRequest{Name: "default"}))(t)
}

// TestPoolGrowsByItself adds zones, with a failover to a metaserver without the setting and a restore on the way.
func TestPoolGrowsByItself(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const name = "pool-grows-by-itself"
		cfg, d, w := growingCluster(t, name)
		admin := w.client.Admin()
		if st := awaitRemedy(t, admin, "no-redundancy", "Add 2 more machines"); len(st.GetAlarms()) != 1 {
			t.Errorf("problems: %q", st.GetProblems())
		}
		w.add(2, "b")
		awaitRemedy(t, admin, "no-redundancy", "the disks in zone b stay empty")
		file, _ := save(t, admin)
		d.stop2(t)
		cfg.GrowReplicas = false
		d = startAt(t, cfg, Options{Raiser: w}, d.address)
		awaitRemedy(t, admin, "no-redundancy", "Add one more machine")
		for _, c := range must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets() {
			if peers := c.GetPeers(); len(peers) != 1 || peers[0].GetChunkserver() != 1 || c.GetOperation() != nil {
				t.Errorf("with two zones: %v", c)
			}
		}
		w.add(3, "c")
		eventually(t, "the pool has grown", func() bool {
			st := must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
			if slices.ContainsFunc(st.GetAlarms(), func(a *metav1.Alarm) bool {
				return a.GetId() == "copysets-degraded" && strings.Contains(a.GetText(), "does not have the data yet")
			}) {
				t.Fatalf("the growth is reported as a fault: %q", st.GetProblems())
			}
			return st.GetHealthy()
		})
		if st := awaitReplicas(t, admin, 3); defaultPool(t, admin).GetReplicasGoal() != 0 {
			t.Errorf("%v, notes %q", defaultPool(t, admin), st.GetNotes())
		}

		// The backup has one replica, and knows only two zones.
		w.lose(3)
		d.stop2(t)
		must(etcdClient(t).Delete(t.Context(), "/ashlar/"+name+"/", clientv3.WithPrefix()))(t)
		startAt(t, cfg, Options{Raiser: w}, d.address)
		eventually(t, "the backup is restored", func() bool {
			_, err := restore(t.Context(), admin, file, true)
			return err == nil
		})
		eventually(t, "the pool has three replicas again", func() bool { return defaultPool(t, admin).GetReplicas() == 3 })
		w.mu.Lock()
		defer w.mu.Unlock()
		for id, c := range w.copysets {
			if len(c.members) != 3 || len(w.wrong) > 0 {
				t.Errorf("copyset %d has the members %v; wrong orders %q", id, c.members, w.wrong)
			}
		}
	})
}

// TestPoolSetEndsGrowth follows the remedy for staying at one replica.
func TestPoolSetEndsGrowth(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		_, _, w := growingCluster(t, "pool-set-ends-growth")
		admin := w.client.Admin()
		awaitRemedy(t, admin, "no-redundancy", "run ashlar pool set default --replicas 1.")
		must(setReplicas(t, admin, 1, false))(t)
		w.add(2, "b")
		third := w.add(3, "c")
		eventually(t, "the third zone has a copyset", func() bool {
			return slices.ContainsFunc(must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets(), func(c *metav1.Copyset) bool {
				return c.GetPeers()[0].GetChunkserver() == third
			})
		})
		awaitReplicas(t, admin, 1)
	})
}

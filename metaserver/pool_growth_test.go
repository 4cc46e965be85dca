package metaserver_test

import (
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver"
)

func growing(m *metaserver.Config) {
	m.Replicas = 3
	m.GrowReplicas = true
}

// growingCluster starts a cluster whose pools grow by themselves, with one chunkserver and a volume.
func growingCluster(t *testing.T) *cluster {
	t.Helper()
	c := oneDisk(t, growing)
	c.CreateVolume("db", 1<<30)
	return c
}

// restoreOver deletes the metadata in etcd, and restores a backup.
func (c *cluster) restoreOver(file []byte) {
	c.t.Helper()
	c.meta.Stop()
	must(etcdClient(c.t).Delete(c.t.Context(), prefix, clientv3.WithPrefix()))(c.t)
	c.meta.Start()
	eventually(c.t, "the backup is restored", func() bool {
		_, err := restore(c.t.Context(), c.Admin, file, true)
		return err == nil
	})
}

func defaultPool(t *testing.T, admin metav1.AdminClient) *metav1.Pool {
	t.Helper()
	return must(admin.ShowPool(t.Context(), &metav1.ShowPoolRequest{Name: "default"}))(t)
}

// TestPoolGrowsByItself adds zones, with a failover to a metaserver without the setting and a restore on the way.
func TestPoolGrowsByItself(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := growingCluster(t)
		admin := c.Admin
		verify := c.write("db", 64<<10)
		if st := awaitRemedy(t, admin, "no-redundancy", "Add 2 more machines"); len(st.GetAlarms()) != 1 {
			t.Errorf("problems: %q", st.GetProblems())
		}
		c.addDisk(2)
		awaitRemedy(t, admin, "no-redundancy", "the disks in zone zone-2 stay empty")
		file, _ := save(t, admin)
		c.meta.Config.GrowReplicas = false
		c.restart()
		awaitRemedy(t, admin, "no-redundancy", "Add one more machine")
		for _, c := range must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets() {
			if peers := c.GetPeers(); len(peers) != 1 || peers[0].GetChunkserver() != 1 || c.GetOperation() != nil {
				t.Errorf("with two zones: %v", c)
			}
		}
		c.addDisk(3)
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
		c.Chunkservers[2].Kill()
		c.restoreOver(file)
		eventually(t, "the pool has three replicas again", func() bool { return defaultPool(t, admin).GetReplicas() == 3 })
		c.Chunkservers[2].Start()
		awaitReplicas(t, admin, 3)
		verify()
	})
}

// TestOneCopyOnSeveralDisks: the first volume of a pool that could be mistaken for a redundant one needs a choice, or three zones.
// A pool that has a volume takes more.
func TestOneCopyOnSeveralDisks(t *testing.T) {
	t.Parallel()
	for name, resolve := range map[string]func(*cluster){
		"one copy": func(c *cluster) { must(setReplicas(c.t, c.Admin, 1, false))(c.t) },
		"three zones": func(c *cluster) {
			c.addDisk(3)
			awaitReplicas(c.t, c.Admin, 3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := oneDisk(t, growing)
				for machine := range 2 {
					c.addDisk(1 + machine)
					_, err := c.Admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "db", Size: 1 << 30})
					wantCode(t, err, codes.FailedPrecondition, "run ashlar pool set default --accept-one-copy")
				}
				resolve(c)
				c.CreateVolume("db", 1<<30)
			})
		})
	}
	t.Run("accepted, and grows later", func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			c := oneDisk(t, growing)
			c.addDisk(1)
			must(c.Admin.SetPool(t.Context(), &metav1.SetPoolRequest{Name: "default", AcceptOneCopy: true}))(t)
			c.CreateVolume("db", 1<<30)
			awaitRemedy(t, c.Admin, "no-redundancy", "Add 2 more machines")
			c.addDisk(2)
			c.addDisk(3)
			awaitReplicas(t, c.Admin, 3)
		})
	})
	t.Run("has a volume", func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			c := growingCluster(t)
			c.addDisk(1)
			c.CreateVolume("second", 1<<30)
		})
	})
}

// TestPoolSetEndsGrowth follows the remedy for staying at one replica.
func TestPoolSetEndsGrowth(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := growingCluster(t)
		admin := c.Admin
		awaitRemedy(t, admin, "no-redundancy", "run ashlar pool set default --replicas 1.")
		must(setReplicas(t, admin, 1, false))(t)
		c.addDisk(2)
		third := c.addDisk(3)
		eventually(t, "the third zone has a copyset", func() bool {
			return slices.ContainsFunc(must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets(), func(c *metav1.Copyset) bool {
				return c.GetPeers()[0].GetChunkserver() == third
			})
		})
		awaitReplicas(t, admin, 1)
	})
}

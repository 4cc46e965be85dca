package metaserver_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// awaitRemedy waits for an alarm whose remedy contains a text, and returns the status.
func awaitRemedy(t *testing.T, admin metav1.AdminClient, id, text string) (st *metav1.ClusterStatusReply) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Log(strings.Join(st.GetProblems(), "\n"))
		}
	}()
	eventually(t, id+": "+text, func() bool {
		st = must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
		return slices.ContainsFunc(st.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == id && strings.Contains(a.GetRemedy(), text) })
	})
	return st
}

// awaitReplicas waits until the cluster is healthy and every copyset has n members.
func awaitReplicas(t *testing.T, admin metav1.AdminClient, n int) (st *metav1.ClusterStatusReply) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Log(strings.Join(st.GetProblems(), "\n"))
		}
	}()
	eventually(t, fmt.Sprintf("healthy with %d replicas", n), func() bool {
		st = must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
		all := must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets()
		return st.GetHealthy() && !slices.ContainsFunc(all, func(c *metav1.Copyset) bool { return len(c.GetPeers()) != n || c.GetOperation() != nil })
	})
	return st
}

func setReplicas(t *testing.T, admin metav1.AdminClient, n uint32, force bool) (*metav1.Pool, error) {
	return admin.SetPool(t.Context(), &metav1.SetPoolRequest{Name: "default", Replicas: &n, Force: force})
}

// TestPoolCountIsDerivedOnce opens old copysets without a record of their pool. Their pool keeps its count when they lose voters
// right after the upgrade, as in a salvage.
func TestPoolCountIsDerivedOnce(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		atOldestLevel(t)
		etcd := etcdClient(t)
		store := func(pool string, first int, voters ...int) {
			for i, n := range voters {
				var peers []string
				for p := range n {
					peers = append(peers, fmt.Sprintf(`{"id":%d,"chunkserver":%d}`, (first+i)*10+p, p+1))
				}
				record := fmt.Sprintf("\x01"+`{"id":%d,"pool":%q,"founded":true,"peers":[%s]}`, first+i, pool, strings.Join(peers, ","))
				must(etcd.Put(t.Context(), fmt.Sprintf("%scopyset/%016x", prefix, first+i), record))(t)
			}
		}
		store("most", 1, 3, 3, 1, 5)
		store("single", 11, 1, 1, 3)
		store("tie", 21, 1, 3, 4, 4)
		cfg := testConfig()
		cfg.Replicas = 7
		d := start(t, cfg, metaserver.Options{})
		check := func(when string, admin metav1.AdminClient) {
			t.Helper()
			got := ""
			for _, p := range must(admin.ListPools(t.Context(), &metav1.ListPoolsRequest{}))(t).GetPools() {
				got += fmt.Sprint(p.GetName(), " ", p.GetReplicas(), p.GetExplicit(), "; ")
			}
			if records := tableOf(t, "pool"); got != "most 3 false; single 1 false; tie 3 false; " || len(records) != 3 {
				t.Errorf("%s: %s with the records %v", when, got, records)
			}
		}
		admin := dial(t, d.address).Admin()
		_, err := admin.SetPool(t.Context(), &metav1.SetPoolRequest{Name: "most", Replicas: new(uint32(1))})
		wantCode(t, err, codes.FailedPrecondition, "pass --force")
		check("in the first term", admin)
		d.stop(t)
		store("most", 1, 1, 1, 1, 1)
		check("with one voter each", dial(t, start(t, cfg, metaserver.Options{}).address).Admin())
	})
}

// TestPoolGrowsAndShrinks follows the remedies from one replica to three, and goes back.
func TestPoolGrowsAndShrinks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		awaitReplicas(t, admin, 1)
		c.meta.Config.Replicas = 3
		c.restart()
		awaitRemedy(t, admin, "pool-below-setting", "ashlar pool set default --replicas 3")

		p := must(setReplicas(t, admin, 3, false))(t)
		if p.GetCopysetsBelow() != p.GetCopysets() {
			t.Errorf("the pool is %v", p)
		}
		eventually(t, "the pool lacks two zones", func() bool {
			warnings := must(admin.ShowPool(t.Context(), &metav1.ShowPoolRequest{Name: "default"}))(t).GetWarnings()
			return len(warnings) == 1 && strings.Contains(warnings[0], "in 2 more zones")
		})
		st := awaitRemedy(t, admin, "copysets-degraded", `Add a disk to pool "default" in a zone other than zone-1, or lower the replica count (ashlar pool set default --replicas 1).`)
		if tasks := st.GetTasks(); len(tasks) != 1 || tasks[0].GetKind() != "replicas" || !strings.Contains(tasks[0].GetError(), "free zone") {
			t.Errorf("tasks: %v", tasks)
		}
		c.CreateVolume("v", 1<<30)
		verify := c.write("v", 64<<10)
		c.addDisk(2)
		c.addDisk(3)
		awaitReplicas(t, admin, 3)

		_, err := setReplicas(t, admin, 1, false)
		wantCode(t, err, codes.FailedPrecondition, "loses data permanently. To confirm, pass --force")
		must(setReplicas(t, admin, 1, true))(t)
		st = awaitReplicas(t, admin, 1)
		if !strings.Contains(strings.Join(st.GetNotes(), " "), "ashlar pool set") {
			t.Errorf("notes %v", st.GetNotes())
		}
		verify()
	})
}

// TestPoolRestored restores a backup from before the count was raised. No replica is deleted on its authority.
func TestPoolRestored(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Open: true}, func(m *metaserver.Config) { m.Replicas = 3 })
		admin := c.Admin
		must(admin.CreatePool(t.Context(), &metav1.CreatePoolRequest{Name: "default", Replicas: 1}))(t)
		for n := range 3 {
			c.addDisk(n + 1)
		}
		awaitReplicas(t, admin, 1)
		file, _ := save(t, admin)
		must(setReplicas(t, admin, 3, false))(t)
		awaitReplicas(t, admin, 3)
		c.restoreOver(file)
		awaitRemedy(t, admin, "surplus-replicas", "Raise the replica count (ashlar pool set default --replicas 3), or delete")
		eventually(t, "the leaders on all chunkservers have reported their three members", func() bool {
			all := must(admin.ListCopysets(t.Context(), &metav1.ListCopysetsRequest{}))(t).GetCopysets()
			return !slices.ContainsFunc(all, func(c *metav1.Copyset) bool { return len(c.GetPeers()) != 3 })
		})
		_, err := setReplicas(t, admin, 1, false)
		wantCode(t, err, codes.FailedPrecondition, "pass --force")
		if p := must(setReplicas(t, admin, 3, false))(t); p.GetCopysetsBelow() > 0 {
			t.Errorf("replicas were deleted: %v", p)
		}
		awaitReplicas(t, admin, 3)
	})
}

// TestPoolRules breaks the rules about zones and pools, and follows the remedies.
func TestPoolRules(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		admin := c.Admin
		relocate := func(pool, zone string) {
			s := c.Chunkservers[1]
			s.Stop()
			s.Config.Pool = pool
			s.Config.Zone = zone
			s.Start()
		}
		relocate("other", "zone-2")
		awaitRemedy(t, admin, "wrong-pool", `Restart the daemon of disk 2 at 10.0.0.2:7500 with the setting pool: default, or add a disk to pool "default" in a zone other than zone-1, zone-3.`)
		_, err := admin.DeletePool(t.Context(), &metav1.DeletePoolRequest{Name: "other", Force: true})
		wantCode(t, err, codes.FailedPrecondition, `has replicas of pool "default"`)
		relocate("default", "zone-1")
		awaitRemedy(t, admin, "zone-shared", `Add a disk to pool "default" in a zone other than zone-1, zone-3.`)
		c.addDisk(2)
		awaitReplicas(t, admin, 3)
	})
}

// TestRecommendedRemoval: the status names the removal only when the command is accepted, and later changes of
// the membership do not make it fail again.
func TestRecommendedRemoval(t *testing.T) {
	testenv.Slow(t)
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		admin := c.Admin
		note := func(text string) (st *metav1.ClusterStatusReply) {
			t.Helper()
			often := testenv.Poll{Limit: 5 * time.Minute, Pause: func(time.Duration) time.Duration { return 250 * time.Millisecond }}
			often.Eventually(t, text, func() bool {
				st = must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
				return strings.Contains(strings.Join(st.GetNotes(), " "), text)
			})
			return st
		}
		c.Chunkservers[1].LoseDisk()
		c.Chunkservers[1].Start()
		// The other two replicas complete each change, so the new one stores it several syncs later.
		c.Chunkservers[1].Disk.SetSyncDelay(1500 * time.Millisecond)
		if st := note("It can be removed once"); !hasThreeDisks(st) {
			t.Errorf("capacity %d", st.GetCapacity())
		}
		_, err := admin.RemoveChunkserver(t.Context(), &metav1.RemoveChunkserverRequest{Id: 2})
		wantCode(t, err, codes.FailedPrecondition, "may still need")
		c.Chunkservers[1].Disk.SetSyncDelay(0)
		note("(ashlar disk remove 2)")
		awaitReplicas(t, admin, 3)
		c.addDisk(3)
		must(admin.DrainChunkserver(t.Context(), &metav1.DrainChunkserverRequest{Id: 3}))(t)
		eventually(t, "chunkserver 3 is drained", func() bool { return left(t, admin, 3) == 0 })
		c.Chunkservers[0].Kill()
		awaitRemedy(t, admin, "chunkserver-down", "Restart the daemon of disk 1 at 10.0.0.1:7500. If its disk is lost, replace the disk")
		must(admin.RemoveChunkserver(t.Context(), &metav1.RemoveChunkserverRequest{Id: 2}))(t)
	})
}

func TestOvercommit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		half := defaultPool(t, admin).GetUsableCapacity() / 2 &^ (1<<20 - 1)
		limit := func(ratio float64) error {
			_, err := admin.SetPool(ctx, &metav1.SetPoolRequest{Name: "default", OvercommitMax: &ratio})
			return err
		}
		for _, bad := range []float64{-1, math.NaN(), math.Inf(1)} {
			wantCode(t, limit(bad), codes.InvalidArgument, "not an overcommit limit")
		}
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "old", Size: half}))(t)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "old"}))(t)
		must(0, limit(1.5))(t)
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 3 * half}))(t)
		calls := []call{
			ask(metav1.AdminClient.CreateVolume, &metav1.CreateVolumeRequest{Name: "w", Size: half}),
			ask(metav1.AdminClient.ResizeVolume, &metav1.ResizeVolumeRequest{Name: "v", Size: 4 * half}),
			ask(metav1.AdminClient.UndeleteVolume, &metav1.UndeleteVolumeRequest{Volume: "old"}),
		}
		for _, call := range calls {
			wantCode(t, call(ctx, admin), codes.ResourceExhausted, "1.5 times its usable capacity of 3.")
			wantCode(t, call(ctx, admin), codes.ResourceExhausted, "ashlar pool set default --overcommit-max 2.00)")
		}
		must(0, limit(2))(t)
		must(0, calls[0](ctx, admin))(t)
		must(0, limit(0))(t)
		for _, call := range calls[1:] {
			must(0, call(ctx, admin))(t)
		}
		if p := must(admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: "default"}))(t); p.GetProvisioned() != 6*half || p.GetExplicit() || p.GetReplicas() != 1 {
			t.Errorf("%v", p)
		}
	})
}

// TestDeletePool deletes a pool with more copysets than fit in a transaction. A late retry spares its successor.
func TestDeletePool(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t, func(m *metaserver.Config) { m.CopysetsPerChunkserver = 120 })
		admin := c.Admin
		ctx := t.Context()
		remove := func(force bool) error {
			named := metadata.AppendToOutgoingContext(ctx, metaclient.RequestKey, "remove")
			_, err := onlyTo(t, c.meta.Address).DeletePool(named, &metav1.DeletePoolRequest{Name: "default", Force: force})
			return err
		}
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20}))(t)
		wantCode(t, remove(true), codes.FailedPrecondition, `has the volume "v"`)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		wantCode(t, remove(true), codes.FailedPrecondition, "is in the trash")
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: "v", Now: true}))(t)
		eventually(t, "only the chunkserver is in the way", func() bool { return strings.Contains(fmt.Sprint(remove(true)), "is up") })
		c.Chunkservers[0].Stop()
		eventually(t, "only the confirmation is missing", func() bool { return strings.Contains(fmt.Sprint(remove(false)), "pass --force") })
		must(0, remove(true))(t)
		for _, table := range []string{"pool", "copyset", "chunkserver"} {
			if left := tableOf(t, table); len(left) > 0 {
				t.Errorf("%d records are left in the table %s", len(left), table)
			}
		}
		_, err := admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: "default"})
		wantCode(t, err, codes.NotFound, "there is no pool")

		for q, want := range map[*metav1.CreatePoolRequest]string{{Name: "a b"}: "not a valid pool name", {Name: "a", Replicas: 4}: "1, 2, 3, 5 or 7"} {
			_, err = admin.CreatePool(ctx, q)
			wantCode(t, err, codes.InvalidArgument, want)
		}
		must(admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: "default"}))(t)
		must(0, remove(true))(t)
		_, err = admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: "default"})
		wantCode(t, err, codes.AlreadyExists, "already exists")
	})
}

// TestRemedyFollowsTheCause: the alarms about one chunkserver that is down have one remedy, which depends on what
// prevents the rebuild.
func TestRemedyFollowsTheCause(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t, func(m *metaserver.Config) { m.Balance = false })
		admin := c.Admin
		expect := func(remedy string) {
			t.Helper()
			awaitRemedy(t, admin, "chunkserver-down", remedy)
			awaitRemedy(t, admin, "copysets-degraded", remedy)
		}
		c.Chunkservers[2].Kill()
		expect("Restart the daemon of disk 3 at 10.0.0.3:7500. If its disk is lost, replace the disk")
		spare := c.AddChunkserver(c.Machines[2])
		spare.Disk.Resize(diskSize - must(spare.Disk.Files().Space("/"))(t).Free)
		expect(`If its disk is lost, add a disk to pool "default" in a zone other than zone-1, zone-2, or free space`)
		spare.Disk.Resize(diskSize)
		expect("min. If its disk is lost, remove it to rebuild them now (ashlar disk remove 3).")
		must(admin.DrainChunkserver(t.Context(), &metav1.DrainChunkserverRequest{Id: 3}))(t)
		awaitReplicas(t, admin, 3)
	})
}

// TestRebalanceTask: the moves to a new disk are one task, which comes first and leaves the cluster healthy.
func TestRebalanceTask(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := threeZones(t)
		admin := c.Admin
		for _, name := range []string{"a", "b", "c", "d"} { // one in each copyset
			c.CreateVolume(name, 1<<20)
			c.write(name, 4096)
		}
		eventually(t, "the volumes have data", func() bool {
			return must(admin.ShowVolume(t.Context(), &metav1.ShowVolumeRequest{Name: "d"}))(t).GetAllocated() > 0
		})
		c.addDisk(1)
		eventually(t, "a rebalance with its moves", func() bool {
			tasks := must(admin.ListTasks(t.Context(), &metav1.ListTasksRequest{}))(t).GetTasks()
			st := must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
			return len(tasks) > 1 && tasks[0].GetKind() == "rebalance" && tasks[0].GetTransfer().GetTotalBytes() >= 4096 && tasks[1].GetKind() == "move" &&
				st.GetHealthy() && len(st.GetTasks()) == 1
		})
	})
}

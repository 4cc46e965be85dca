package metaserver

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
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

// relocate registers a chunkserver of the world again, in a pool and a zone.
func relocate(t *testing.T, w *world, id byte, pool, zone string) {
	t.Helper()
	must(w.client.Node().RegisterChunkserver(t.Context(), &metav1.RegisterChunkserverRequest{
		Level: known, Id: uint64(id), Uuid: append(make([]byte, 15), id), Address: fmt.Sprint("127.0.0.1:", id), Pool: pool, Zone: zone, Capacity: 1 << 40,
	}))(t)
}

// TestPoolCountIsDerivedOnce opens the copysets of an earlier release. Their pool keeps its count when they lose voters
// right after the upgrade, as in a salvage.
func TestPoolCountIsDerivedOnce(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const name = "pool-derived"
		atLevel(t, name, "4")
		etcd := etcdClient(t)
		store := func(pool string, first int, voters ...int) {
			for i, n := range voters {
				var peers []string
				for p := range n {
					peers = append(peers, fmt.Sprintf(`{"id":%d,"chunkserver":%d}`, (first+i)*10+p, p+1))
				}
				record := fmt.Sprintf("\x01"+`{"id":%d,"pool":%q,"founded":true,"peers":[%s]}`, first+i, pool, strings.Join(peers, ","))
				must(etcd.Put(t.Context(), fmt.Sprintf("/ashlar/%s/copyset/%016x", name, first+i), record))(t)
			}
		}
		store("most", 1, 3, 3, 1, 5)
		store("single", 11, 1, 1, 3)
		store("tie", 21, 1, 3, 4, 4)
		cfg := testConfig(name)
		cfg.Replicas = 7
		d := start(t, cfg, Options{})
		check := func(when string, admin metav1.AdminClient, stored int) {
			t.Helper()
			got := ""
			for _, p := range must(admin.ListPools(t.Context(), &metav1.ListPoolsRequest{}))(t).GetPools() {
				got += fmt.Sprint(p.GetName(), " ", p.GetReplicas(), p.GetExplicit(), "; ")
			}
			if records := tableOf(t, name, "pool"); got != "most 3 false; single 1 false; tie 3 false; " || len(records) != stored {
				t.Errorf("%s: %s with the records %v", when, got, records)
			}
		}
		admin := dial(t, d.address).Admin()
		_, err := admin.SetPool(t.Context(), &metav1.SetPoolRequest{Name: "most", Replicas: new(uint32(1))})
		wantCode(t, err, codes.FailedPrecondition, "pass --force")
		check("at level 4", admin, 0)
		must(admin.FinishUpgrade(t.Context(), &metav1.FinishUpgradeRequest{}))(t)
		check("after the upgrade", admin, 3)
		d.stop2(t)
		store("most", 1, 1, 1, 1, 1)
		check("with one voter each", dial(t, start(t, cfg, Options{}).address).Admin(), 3)
	})
}

// TestPoolGrowsAndShrinks follows the remedies from one replica at level 4 to three, and goes back.
func TestPoolGrowsAndShrinks(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const name = "pool-grows"
		atLevel(t, name, "4")
		cfg := testConfig(name)
		cfg.Replicas = 1
		w := newWorld(t, nil)
		first := start(t, cfg, Options{Raiser: w})
		eventually(t, "the first one is active", first.Active)
		cfg.Replicas = 3
		w.client = dial(t, first.address, start(t, cfg, Options{Raiser: w}).address)
		admin := w.client.Admin()
		w.add(1, "a")
		awaitReplicas(t, admin, 1)
		first.stop2(t)
		awaitRemedy(t, admin, "pool-below-setting", "ashlar pool set default --replicas 3")
		if n := len(tableOf(t, name, "pool")); n != 0 {
			t.Errorf("%d pools are stored at level 4", n)
		}

		p := must(setReplicas(t, admin, 3, false))(t)
		if p.GetCopysetsBelow() != p.GetCopysets() || formatOf(t, name) != "5" {
			t.Errorf("level %s, %v", formatOf(t, name), p)
		}
		eventually(t, "the pool lacks two zones", func() bool {
			warnings := must(admin.ShowPool(t.Context(), &metav1.ShowPoolRequest{Name: "default"}))(t).GetWarnings()
			return len(warnings) == 1 && strings.Contains(warnings[0], "in 2 more zones")
		})
		st := awaitRemedy(t, admin, "copysets-degraded", `Add a chunkserver to pool "default" in a zone other than a, or lower the replica count (ashlar pool set default --replicas 1).`)
		if tasks := st.GetTasks(); len(tasks) != 1 || tasks[0].GetKind() != "replicas" || !strings.Contains(tasks[0].GetError(), "free zone") {
			t.Errorf("tasks: %v", tasks)
		}
		w.add(2, "b")
		w.add(3, "c")
		awaitReplicas(t, admin, 3)

		_, err := setReplicas(t, admin, 1, false)
		wantCode(t, err, codes.FailedPrecondition, "loses data permanently. To confirm, pass --force")
		must(setReplicas(t, admin, 1, true))(t)
		st = awaitReplicas(t, admin, 1)
		if !strings.Contains(strings.Join(st.GetNotes(), " "), "ashlar pool set") || len(w.wrong) > 0 {
			t.Errorf("notes %v, wrong orders %v", st.GetNotes(), w.wrong)
		}
	})
}

// TestPoolRestored restores a backup from before the count was raised. No replica is deleted on its authority.
func TestPoolRestored(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const name = "pool-restored"
		cfg := testConfig(name)
		cfg.Dir = t.TempDir()
		w := newWorld(t, nil)
		d := start(t, cfg, Options{Raiser: w})
		w.client = dial(t, d.address)
		admin := w.client.Admin()
		must(admin.CreatePool(t.Context(), &metav1.CreatePoolRequest{Name: "default", Replicas: 1}))(t)
		for i, zone := range []string{"a", "b", "c"} {
			w.add(byte(i+1), zone)
		}
		awaitReplicas(t, admin, 1)
		file, _ := save(t, admin)
		must(setReplicas(t, admin, 3, false))(t)
		awaitReplicas(t, admin, 3)
		d.stop2(t)
		must(etcdClient(t).Delete(t.Context(), "/ashlar/"+name+"/", clientv3.WithPrefix()))(t)
		startAt(t, cfg, Options{Raiser: w}, d.address)
		eventually(t, "the backup is restored", func() bool {
			_, err := restore(t.Context(), admin, file, true)
			return err == nil
		})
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
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		_, w, admin := cluster(t, "pool-rules")
		relocate(t, w, 2, "other", "b")
		awaitRemedy(t, admin, "wrong-pool", `Restart chunkserver 2 with the setting pool: default, or add a chunkserver to pool "default" in a zone other than a, c.`)
		_, err := admin.DeletePool(t.Context(), &metav1.DeletePoolRequest{Name: "other", Force: true})
		wantCode(t, err, codes.FailedPrecondition, `has replicas of pool "default"`)
		relocate(t, w, 2, "default", "a")
		awaitRemedy(t, admin, "zone-shared", `Add a chunkserver to pool "default" in a zone other than a, c.`)
		w.add(4, "b")
		awaitReplicas(t, admin, 3)
	})
}

// TestRecommendedRemoval: the status names "chunkserver remove" only when the command is accepted, and later changes of
// the membership do not make it fail again.
func TestRecommendedRemoval(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		_, w, admin := cluster(t, "recommended")
		stored := func(yes bool) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.alter = func(q *metav1.ChunkserverHeartbeatRequest) {
				for _, c := range q.GetCopysets() {
					c.ConfKept = yes
				}
			}
		}
		note := func(text string) (st *metav1.ClusterStatusReply) {
			t.Helper()
			eventually(t, text, func() bool {
				st = must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
				return strings.Contains(strings.Join(st.GetNotes(), " "), text)
			})
			return st
		}
		stored(false)
		w.lose(2)
		w.addAt(4, "b", "127.0.0.1:2")
		if st := note("It can be removed once"); st.GetCapacity() != 3<<40 {
			t.Errorf("capacity %d", st.GetCapacity())
		}
		_, err := admin.RemoveChunkserver(t.Context(), &metav1.RemoveChunkserverRequest{Id: 2})
		wantCode(t, err, codes.FailedPrecondition, "may still need")
		stored(true)
		note("(ashlar chunkserver remove 2)")
		awaitReplicas(t, admin, 3)
		w.add(5, "c")
		must(admin.DrainChunkserver(t.Context(), &metav1.DrainChunkserverRequest{Id: 3}))(t)
		eventually(t, "chunkserver 3 is drained", func() bool { return left(t, admin, 3) == 0 })
		w.lose(1)
		awaitRemedy(t, admin, "chunkserver-down", "Restart chunkserver 1. If its disk is lost, replace the disk")
		must(admin.RemoveChunkserver(t.Context(), &metav1.RemoveChunkserverRequest{Id: 2}))(t)
	})
}

func TestOvercommit(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		_, _, admin := cluster(t, "overcommit")
		ctx := t.Context()
		limit := func(ratio float64) error {
			_, err := admin.SetPool(ctx, &metav1.SetPoolRequest{Name: "default", OvercommitMax: &ratio})
			return err
		}
		for _, bad := range []float64{-1, math.NaN(), math.Inf(1)} {
			wantCode(t, limit(bad), codes.InvalidArgument, "not an overcommit limit")
		}
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "old", Size: 1 << 39}))(t)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "old"}))(t)
		must(0, limit(1.5))(t)
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 3 << 39}))(t)
		calls := []call{
			ask(metav1.AdminClient.CreateVolume, &metav1.CreateVolumeRequest{Name: "w", Size: 1 << 39}),
			ask(metav1.AdminClient.ResizeVolume, &metav1.ResizeVolumeRequest{Name: "v", Size: 4 << 39}),
			ask(metav1.AdminClient.UndeleteVolume, &metav1.UndeleteVolumeRequest{Volume: "old"}),
		}
		for _, c := range calls {
			wantCode(t, c(ctx, admin), codes.ResourceExhausted, "1.5 times its usable capacity of 1TiB")
			wantCode(t, c(ctx, admin), codes.ResourceExhausted, "ashlar pool set default --overcommit-max 2.01")
		}
		must(0, limit(2.01))(t)
		must(0, calls[0](ctx, admin))(t)
		must(0, limit(0))(t)
		for _, c := range calls[1:] {
			must(0, c(ctx, admin))(t)
		}
		if p := must(admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: "default"}))(t); p.GetProvisioned() != 3<<40 || p.GetExplicit() || p.GetReplicas() != 3 {
			t.Errorf("%v", p)
		}
	})
}

// TestDeletePool deletes a pool with more copysets than fit in a transaction. A late retry spares its successor.
func TestDeletePool(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const name = "pool-deleted"
		cfg := testConfig(name)
		cfg.Replicas, cfg.CopysetsPerChunkserver = 1, 120
		w := newWorld(t, nil)
		d := start(t, cfg, Options{Raiser: w})
		w.client = dial(t, d.address)
		admin, ctx := w.client.Admin(), t.Context()
		w.add(1, "a")
		awaitReplicas(t, admin, 1)
		remove := func(force bool) error {
			named := metadata.AppendToOutgoingContext(ctx, metaclient.RequestKey, "remove")
			_, err := onlyTo(t, d.address).DeletePool(named, &metav1.DeletePoolRequest{Name: "default", Force: force})
			return err
		}
		must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20}))(t)
		wantCode(t, remove(true), codes.FailedPrecondition, `has the volume "v"`)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"}))(t)
		wantCode(t, remove(true), codes.FailedPrecondition, "is in the trash")
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: "v", Now: true}))(t)
		eventually(t, "only the chunkserver is in the way", func() bool { return strings.Contains(fmt.Sprint(remove(true)), "is up") })
		w.down(1)
		eventually(t, "only the confirmation is missing", func() bool { return strings.Contains(fmt.Sprint(remove(false)), "pass --force") })
		must(0, remove(true))(t)
		for _, table := range []string{"pool", "copyset", "chunkserver"} {
			if left := tableOf(t, name, table); len(left) > 0 {
				t.Errorf("%d records are left in the table %s", len(left), table)
			}
		}
		_, err := admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: "default"})
		wantCode(t, err, codes.NotFound, "there is no pool")

		for q, want := range map[*metav1.CreatePoolRequest]string{{Name: "a b"}: "not a valid pool name", {Name: "a", Replicas: 2}: "1, 3, 5 or 7"} {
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
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig("remedies")
		cfg.RecoverAfter, cfg.Balance = time.Hour, false
		w := newWorld(t, nil)
		w.client = dial(t, start(t, cfg, Options{Raiser: w}).address)
		admin := w.client.Admin()
		for i, zone := range []string{"a", "b", "c"} {
			w.add(byte(i+1), zone)
		}
		awaitReplicas(t, admin, 3)
		fill := func(used uint64) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.alter = func(q *metav1.ChunkserverHeartbeatRequest) {
				if q.GetId() == 4 {
					q.Used = used
				}
			}
		}
		expect := func(remedy string) {
			t.Helper()
			awaitRemedy(t, admin, "chunkserver-down", remedy)
			awaitRemedy(t, admin, "copysets-degraded", remedy)
		}
		w.lose(3)
		expect("Restart chunkserver 3. If its disk is lost, replace the disk")
		fill(9 << 40 / 10)
		w.add(4, "c")
		expect(`If its disk is lost, add a chunkserver to pool "default" in a zone other than a, b, or free space`)
		fill(1 << 30)
		expect("min. If its disk is lost, drain it to rebuild them now (ashlar chunkserver drain 3).")
		must(admin.DrainChunkserver(t.Context(), &metav1.DrainChunkserverRequest{Id: 3}))(t)
		awaitReplicas(t, admin, 3)
	})
}

// TestRebalanceTask: the moves to a new disk are one task, which comes first and leaves the cluster healthy.
func TestRebalanceTask(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		_, w, admin := cluster(t, "rebalance-task")
		w.mu.Lock()
		w.written = 1
		w.alter = func(q *metav1.ChunkserverHeartbeatRequest) { // the new replicas never catch up
			for _, c := range q.GetCopysets() {
				for _, p := range c.GetPeers() {
					if p.GetChunkserver() == 4 {
						p.Match = 0
					}
				}
			}
		}
		w.mu.Unlock()
		w.add(4, "a")
		eventually(t, "a rebalance with its moves", func() bool {
			tasks := must(admin.ListTasks(t.Context(), &metav1.ListTasksRequest{}))(t).GetTasks()
			st := must(admin.ClusterStatus(t.Context(), &metav1.ClusterStatusRequest{}))(t)
			return len(tasks) > 1 && tasks[0].GetKind() == "rebalance" && tasks[0].GetTransfer().GetTotalBytes() >= 4096 && tasks[1].GetKind() == "move" &&
				st.GetHealthy() && len(st.GetTasks()) == 1
		})
	})
}

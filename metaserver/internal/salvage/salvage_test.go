package salvage_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// loseThreeOfFive returns a cluster whose chunkservers 1 to 3 are down. Chunkserver 5 has the content "second", which
// chunkserver 4 has missed.
func loseThreeOfFive(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 5, 5)
	c.disk(4).Stop()
	c.write(c.db, "second")
	c.kill(1, 2, 3)
	c.start(4)
	return c
}

// records returns the records of chunkservers, copysets, volumes and salvages.
func (c *cluster) records() (text string) {
	c.t.Helper()
	for _, table := range []string{"chunkserver", "copyset", "volume", "salvage", "survivor"} {
		reply, err := c.etcd.Get(c.ctx, storetest.Prefix+"/"+table+"/", clientv3.WithPrefix())
		c.must(err)
		text += fmt.Sprint(reply.Kvs)
	}
	return text
}

func TestPlan(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newCluster(t, 5, 5)
		c.plan()
		c.refuses("Chunkserver 1 (10.0.0.1:7500) is up", 1, 2, 3)
		c.refuses("there is no chunkserver 9", 9)
		c.disk(4).Stop()
		c.write(c.db, "second")
		c.kill(1, 4)
		c.refuses("No copyset needs a salvage. To give up chunkservers 1, 4 without losing data, run ashlar disk remove 1 --anyway; ashlar disk remove 4 --anyway.", 1, 4)
		c.kill(2, 3, 5)
		c.start(4)
		c.refuses("Start the daemons of disk 3 at 10.0.0.3:7500 and disk 5 at 10.0.0.5:7500. "+
			"If those disks are permanently lost, see what a salvage can recover: ashlar cluster salvage --lost 1,2,3,5", 1, 2)
		c.refuses("Chunkserver 5 may have more recent data than the survivors. Start the daemon of disk 5 at 10.0.0.5:7500.", 1, 2, 3)
		c.start(5)
		c.failover()
		c.refuses("has just become active", 1, 2, 3)
		young, err := c.Admin.PlanSalvage(c.ctx, &metav1.PlanSalvageRequest{Lost: []uint64{1, 2, 3}})
		if !young.GetRetry() {
			t.Errorf("a young term does not ask for a retry: %v", err)
		}

		c.plan()
		before := c.records()
		p := c.plan(3, 2, 1, 1)
		if c.records() != before {
			t.Error("the plan changed the metadata")
		}
		if len(p.GetObstacles()) > 0 || len(p.GetCopysets()) != copysetsPerDisk || len(p.GetVolumes()) != 1 || !slices.Equal(p.GetLost(), []uint64{1, 2, 3}) {
			t.Fatal(p)
		}
		for _, set := range p.GetCopysets() {
			if s := set.GetSurvivors(); len(s) != 2 || s[0].GetChunkserver() != 5 {
				t.Error(set)
			}
		}
		c.says(p.GetEffects(), "Chunkservers 1, 2, 3 are removed permanently", "had not reached it are lost", "s ago", "1 volume is unavailable")
		c.says(p.GetWarnings(), "power off")

		simnet.Current().Firewall(c.disk(5).Node, c.Metaservers[0].Node)
		c.AwaitAlarm("chunkserver-silent", patience)
		c.refuses("Chunkserver 5 (10.0.0.5:7500) sends no heartbeats, but it is running", 1, 2, 3, 5)
	})
}

// The salvage removes a replica that reports an error, although fixing it would keep the writes that the survivor lacks.
func TestPlanNamesNewerFailedReplica(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		c.kill(1, 2)
		logs := c.plan(1, 2)
		stop := c.failReplicas(2, "no space", logs, 0)
		time.Sleep(70 * time.Second)
		if p := c.plan(1); !p.GetNeeded() || len(p.GetWarnings()) != 1 {
			t.Errorf("with equal logs: %v", p)
		}
		stop()
		defer c.failReplicas(2, "no space", logs, 1)()
		time.Sleep(time.Second)
		c.says(c.plan(1).GetWarnings(), "3 copysets have a replica that does not work, but has more recent data", "on chunkserver 2: no space")
	})
}

// The metaserver is killed after each step. The survivors have missed a deletion, and one of them a write.
func TestSalvageSurvivesFailovers(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 5, 5)
		c.create("trashed")
		c.unbind("trashed")
		c.delete("trashed", false)
		c.create("forgotten")
		c.unbind("forgotten")
		c.disk(4).Stop()
		c.write(c.db, "second")
		c.disk(5).Stop()
		c.write(c.db, "lost")
		c.delete("forgotten", true)
		c.kill(1, 2, 3)
		c.start(4, 5)
		access := c.volume("db").GetAccessGeneration()

		c.pause()
		c.apply(1, 2, 3)
		c.failover()
		c.Await("the withholding", patience, func() error { return lacks(c.steps(), "withhold") })
		if v := c.volume("db"); v.GetState() != metav1.VolumeState_VOLUME_STATE_DOUBTED || v.GetAccessGeneration() != access+1 {
			t.Errorf("during the salvage: %v", v)
		}
		c.says(c.accept("db"), "still being salvaged")
		c.says(errorOf(c.Admin.CreateVolume(c.ctx, &metav1.CreateVolumeRequest{Name: "new", Size: 1 << 30})), "being salvaged")
		c.failover()
		c.Await("the choice", patience, func() error { return lacks(c.steps(), "choose") })
		c.failover()
		c.awaitClosed()
		c.Heal() // the requests that were under way arrive, and then the metaserver dies
		c.failover()
		c.awaitEnd()
		c.says(c.steps(), "finish")
		c.failover()
		c.unreadable(c.db)
		c.refused(2)

		for n := range uint64(3) {
			c.replace(n + 1)
		}
		c.must(errorOf(c.Admin.UndeleteVolume(c.ctx, &metav1.UndeleteVolumeRequest{Volume: "trashed"})))
		c.AwaitStatus("only the volumes to wait", patience, func(s *metav1.ClusterStatusReply) bool {
			return !slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() != "volume-salvaged" })
		})
		c.acceptAll("db", "trashed")
		c.AwaitHealthy(patience)
		c.reads(c.db, "second")
		c.reads(c.Attach("trashed"), "first")
		for _, set := range c.copysets() {
			if len(set.GetPeers()) != 5 {
				t.Errorf("a copyset lacks replicas: %v", set)
			}
		}
		if got, want := c.allocated(), c.volume("db").GetAllocated()+c.volume("trashed").GetAllocated(); got != want || got == 0 {
			t.Errorf("the copysets hold %d bytes, and the volumes %d", got, want)
		}
	})
}

// A copyset stays closed while its repair fails. The survivor has missed a snapshot, whose blocks are then lost.
func TestRepairPrecedesOpening(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		c.disk(3).Stop()
		c.must(errorOf(c.Admin.CreateSnapshot(c.ctx, &metav1.CreateSnapshotRequest{Volumes: []string{"db"}, Name: "missed"})))
		c.kill(1, 2)
		c.start(3)
		c.pause()
		c.apply(1, 2)
		c.awaitClosed()
		c.disk(3).Disk.SetSyncDelay(8 * time.Second)
		c.Heal()
		time.Sleep(20 * time.Second)
		c.says(c.accept("db"), "still being salvaged")
		c.disk(3).Disk.SetSyncDelay(0)
		c.awaitEnd()
		c.acceptAll("db")
		c.reads(c.db, "first")
		c.must(errorOf(c.Admin.CloneVolume(c.ctx, &metav1.CloneVolumeRequest{Volume: "db", Snapshot: "missed", Name: "copy"})))
		c.unreadable(c.Attach("copy"))
	})
}

// A script may use a volume as soon as it is accepted.
func TestAcceptWaitsForGateways(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		c.kill(1, 2)
		c.apply(1, 2)
		c.awaitEnd()
		c.unreadable(c.db)
		c.Gateways[0].Cut(c.Metaservers[0].Daemon)
		time.AfterFunc(time.Second, simnet.Current().Heal)
		c.must(c.accept("db"))
		c.reads(c.db, "first")
	})
}

// acceptAll accepts volumes that must have been withheld.
func (c *cluster) acceptAll(names ...string) {
	c.t.Helper()
	for _, name := range names {
		if v := c.volume(name); !v.GetWithheld() {
			c.t.Errorf("a volume is not withheld: %v", v)
		}
		c.must(c.accept(name))
		c.Await("the end of the reconciliation", patience, func() error { // only after a restore
			if v := c.volume(name); v.GetState() != metav1.VolumeState_VOLUME_STATE_ACTIVE {
				return fmt.Errorf("%v", v)
			}
			return nil
		})
	}
}

// No survivor is chosen until all of them have stored that they refuse the lost chunkservers.
func TestChoiceWaitsForFence(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := loseThreeOfFive(t)
		c.disk(4).Disk.SetSyncDelay(4 * time.Second)
		c.apply(1, 2, 3)
		time.Sleep(3 * time.Second)
		if steps := c.steps(); slices.Contains(steps, "choose") {
			t.Errorf("the steps so far are %q", steps)
		}
		c.says(c.remedies()["no-quorum"], "Wait for the salvage")
		c.disk(4).Disk.SetSyncDelay(0)
		c.awaitEnd()
		c.acceptAll("db")
		c.reads(c.db, "second")
	})
}

// The other replicas stay until the chosen one serves, so the next best one can take its place.
func TestSurvivorDies(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := loseThreeOfFive(t)
		c.pause()
		c.apply(1, 2, 3)
		c.awaitClosed()
		c.ledBy(5)
		c.kill(5)
		c.awaitRemedy("salvage-stuck", "Start the daemon of disk 5 at 10.0.0.5:7500.", "ashlar cluster salvage --lost 5")
		c.Heal()
		c.apply(5)
		c.awaitEnd()
		c.ledBy(4)
		c.acceptAll("db")
		c.reads(c.db, "first")
	})
}

func TestSurvivorFails(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := loseThreeOfFive(t)
		logs := c.plan(1, 2, 3)
		c.pause()
		c.apply(1, 2, 3)
		c.Await("the choice", patience, func() error { return lacks(c.steps(), "choose") })
		defer c.failReplicas(5, "damaged", logs, 0)()
		c.Heal()
		c.awaitEnd()
		c.ledBy(4)
		c.acceptAll("db")
		c.reads(c.db, "first")
	})
}

func TestLastReplicaFails(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		c.kill(1, 2)
		logs := c.plan(1, 2)
		c.apply(1, 2)
		stop := c.failReplicas(3, "damaged", logs, 0)
		c.replace(1)
		c.awaitRemedy("salvage-stuck", "on disk 3 at 10.0.0.3:7500, does not work: damaged", "ashlar cluster salvage --lost 3")
		stop()
		c.kill(3)
		c.refuses("does not agree to lose its data", 3)
		c.says(c.plan(3).GetEffects(), "ALL DATA THERE IS LOST")
		c.apply(3)
		c.awaitEnd()
		c.ledBy(4)
		c.acceptAll("db")
		c.unreadable(c.db)
		c.write(c.db, "new")
		c.reads(c.db, "new")
	})
}

// The survivor's disk is set back to before it had replicas. The loss of all data needs a new agreement.
func TestLastReplicaVanishes(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := startCluster(t, 0, 3)
		for range 3 {
			c.AddChunkserver(c.AddMachine())
		}
		blank := c.disk(3).Disk.Copy()
		c.awaitCopysets()
		c.db = c.create("db")
		c.kill(1, 2)
		c.pause()
		c.apply(1, 2)
		c.Await("the choice", patience, func() error { return lacks(c.steps(), "choose") })
		c.disk(3).Kill()
		c.disk(3).Disk = blank
		accepted, err := blank.Files().Open(c.disk(3).Config.Dir+"/NEWEST", vfs.CreateMissing) // or the older copy would be refused
		c.must(err)
		c.must(accepted.Close())
		c.Heal()
		c.start(3)
		c.awaitRemedy("salvage-stuck", "has lost its last replica")
		c.apply()
		c.awaitEnd()
		c.acceptAll("db")
		c.unreadable(c.db)
	})
}

// Two of four disks are lost. Only the copysets with both of them are salvaged.
func TestSalvageKeepsQuorums(t *testing.T) {
	test(t, func(t *testing.T) {
		c := newCluster(t, 4, 3)
		var both []uint64
		for _, set := range c.copysets() {
			lost := slices.DeleteFunc(set.GetPeers(), func(p *metav1.Peer) bool { return p.GetChunkserver() > 2 })
			if len(lost) == 2 {
				both = append(both, set.GetId())
			}
		}
		c.kill(1, 2)
		p := c.plan(1, 2)
		c.says(p.GetEffects(), "enough replicas and all data")
		var planned []uint64
		for _, set := range p.GetCopysets() {
			planned = append(planned, set.GetId())
		}
		slices.Sort(planned)
		if !slices.Equal(planned, both) {
			t.Errorf("the plan has the copysets %v, want %v", planned, both)
		}
		c.apply(1, 2)
		c.awaitEnd()
		for _, set := range c.copysets() {
			if !set.GetQuorum() {
				t.Error(set)
			}
		}
		c.acceptAll("db")
		c.reads(c.db, "first")
	})
}

func TestSalvageFailsImport(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := startCluster(t, 3, 3)
		v, err := c.Admin.BeginImport(c.ctx, &metav1.CreateVolumeRequest{Name: "image", Size: 1 << 30})
		c.must(err)
		c.kill(1, 2)
		c.apply(1, 2)
		c.awaitEnd()
		c.says(errorOf(c.Admin.FinishImport(c.ctx, &metav1.FinishImportRequest{VolumeId: v.GetId()})), "import it again")
	})
}

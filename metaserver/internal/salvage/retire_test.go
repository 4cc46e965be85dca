package salvage_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/salvage"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

const mountOriginals = "Mount the original disk 1 at 10.0.0.1:7500 and disk 2 at 10.0.0.2:7500 again, " +
	"and restart the daemons that run in their place. " +
	"If those disks are permanently lost, see what a salvage can recover: ashlar cluster salvage --lost 1,2"

func (c *cluster) drain(id uint64, cancel bool) error {
	return errorOf(c.Admin.DrainChunkserver(c.ctx, &metav1.DrainChunkserverRequest{Id: id, Cancel: cancel}))
}

func (c *cluster) remove(id uint64) error {
	return errorOf(c.Admin.RemoveChunkserver(c.ctx, &metav1.RemoveChunkserverRequest{Id: id}))
}

// newUnbound returns a cluster of three disks whose volume db no host may use.
func newUnbound(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3, 3)
	c.unbind("db")
	return c
}

// Copysets that have lost their quorum are retired once no volume uses them, not even one in the trash.
func TestRetireAfterDeletion(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newUnbound(t)
		old := c.volume("db").GetRanges()[0].GetCopysets()
		c.delete("db", false)
		c.disk(2).Kill()
		c.replace(1)
		second := c.replace(2)
		c.must(c.drain(3, false))
		for _, alarm := range []string{"no-quorum", "chunkserver-replaced", "drain-stuck"} {
			c.awaitRemedy(alarm, mountOriginals)
		}
		for alarm, remedy := range c.remedies() {
			if remedy != mountOriginals {
				t.Errorf("%s: %s", alarm, remedy)
			}
		}
		c.says(c.remove(1), mountOriginals)

		c.must(errorOf(c.Admin.DeleteVolume(c.ctx, &metav1.DeleteVolumeRequest{Deleted: "db", Now: true})))
		c.Await("the retirement", patience, func() error { return lacks(c.steps(), "retire") })
		c.must(c.drain(3, true))
		c.failover()
		c.AwaitStatus("the end of the deletion", patience, func(s *metav1.ClusterStatusReply) bool { return s.GetVolumes()+s.GetDeletedVolumes() == 0 })
		c.Await("the removal", patience, func() error { return c.remove(1) })
		c.disk(2).Kill()
		c.disk(2).Disk = second
		c.start(2)
		c.Await("the removal of the retired replicas", patience, func() error {
			sets := c.copysets()
			if slices.ContainsFunc(sets, func(set *metav1.Copyset) bool { return slices.Contains(old, set.GetId()) }) {
				return fmt.Errorf("a retired copyset is back: %v", sets)
			}
			for _, id := range []uint64{2, 3} {
				reply, err := c.Admin.ShowChunkserver(c.ctx, &metav1.ShowChunkserverRequest{Id: id})
				c.must(err)
				if got, want := c.replicasOn(id), int(reply.GetChunkserver().GetCopysets()); got != want {
					return fmt.Errorf("chunkserver %d has %d replicas, want %d", id, got, want)
				}
			}
			return nil
		})
	})
}

// After a restore, a copyset may hold volumes that the metadata lacks.
func TestNoRetirementAfterRestore(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newUnbound(t)
		c.disk(2).Kill()
		c.replace(1)
		c.replace(2)
		c.backUp()()
		c.delete("db", true)
		c.awaitRemedy("deletion-waits", mountOriginals)
		c.says(c.remove(1), mountOriginals)
		c.apply(1, 2)
		c.awaitEnd()
	})
}

// Older metadata lacks the volume, and the only disk that could reveal that is not mounted. Its copysets are retired, but
// it keeps their replicas when it returns.
func TestRetiredByOlderMetadata(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := startCluster(t, 1, 1)
		old, err := c.etcd.Get(c.ctx, storetest.Prefix, clientv3.WithPrefix())
		c.must(err)
		c.create("db").Logout()
		time.Sleep(12 * time.Second) // a chunkserver stores its mark every 10 s
		written := c.allocated()

		c.Gateways[0].Stop()
		c.disk(1).Stop()
		c.Metaservers[0].Stop()
		c.must(errorOf(c.etcd.Delete(c.ctx, storetest.Prefix, clientv3.WithPrefix())))
		for _, kv := range old.Kvs {
			if !strings.Contains(string(kv.Key), "/election/") {
				c.must(errorOf(c.etcd.Put(c.ctx, string(kv.Key), string(kv.Value))))
			}
		}
		c.Metaservers[0].Start()
		original := c.replace(1)
		c.Await("the retirement", patience, func() error { return lacks(c.steps(), "retire") })

		c.disk(1).Kill()
		c.disk(1).Disk = original
		c.start(1)
		c.Await("the data", time.Minute, func() error {
			if got := c.allocated(); got != written || got == 0 {
				return fmt.Errorf("the copysets hold %d bytes, want %d", got, written)
			}
			return nil
		})
	})
}

func TestNoRetirementWhileOnlyDown(t *testing.T) {
	test(t, func(t *testing.T) {
		c := startCluster(t, 3, 3)
		c.kill(1, 2)
		c.plan()
		c.says(c.remove(1), "Start the daemons of", "ashlar disk remove 1 --anyway; ashlar disk remove 2 --anyway")
		c.refuses("No copyset needs a salvage", 1, 2)
		c.must(c.drain(1, false))
		c.must(c.drain(2, false))
		c.Await("the removal", 5*time.Second, func() error { return c.remove(1) })
	})
}

// openSalvages stops the metaserver, and loads its salvages.
func (c *cluster) openSalvages() *topology.Salvages {
	c.t.Helper()
	c.Metaservers[0].Stop()
	top, err := topology.Open(c.ctx, topology.Options{Store: storetest.NewTerm(c.t, c.etcd), Log: zap.NewNop(), Level: level.Newest})
	c.must(err)
	return top.Salvages
}

// A copyset is stored again if its replicas return after a restore. Volumes may then be placed there, so it is no longer
// retired.
func TestRetiredCopysetTakenBack(t *testing.T) {
	test(t, func(t *testing.T) {
		c := startCluster(t, 1, 1)
		id := layout.CopysetID(c.copysets()[0].GetId())
		records, err := c.etcd.Get(c.ctx, storetest.Prefix+"/copyset/", clientv3.WithPrefix())
		c.must(err)
		c.must(c.openSalvages().Retire(c.ctx, []layout.CopysetID{id}))
		salvages := c.openSalvages()
		if !salvages.Retired(id) {
			t.Fatal("the copyset is not retired")
		}
		c.must(salvage.Raiser{Salvages: salvages}.DeleteVolume(c.ctx, id, 1)) // it sends no request
		for _, kv := range records.Kvs {
			c.must(errorOf(c.etcd.Put(c.ctx, string(kv.Key), string(kv.Value))))
		}
		if c.openSalvages().Retired(id) {
			t.Error("deletions of volumes skip a copyset that is in use")
		}
	})
}

// leaderless is a copyset whose deletions are retried until their context is done.
type leaderless struct{ catalog.Raiser }

func (leaderless) DeleteVolume(ctx context.Context, _ layout.CopysetID, _ layout.VolumeID) error {
	<-ctx.Done()
	return ctx.Err()
}

// A deletion must not reach the survivor before the repair, even if it is already waiting for a leader.
func TestSalvageStopsDeletions(t *testing.T) {
	test(t, func(t *testing.T) {
		c := startCluster(t, 0, 3)
		raiser := salvage.Raiser{Raiser: leaderless{}, Salvages: c.openSalvages()}
		ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- raiser.DeleteVolume(ctx, 1, 99) }()
		synctest.Wait()
		c.must(raiser.Salvages.Begin(c.ctx, nil, []layout.CopysetID{1}, nil))
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("the waiting deletion ended with %v", err)
		}
		c.says(raiser.DeleteVolume(ctx, 1, 99), "being salvaged")
	})
}

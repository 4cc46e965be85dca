package salvage_test

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// The survivor remembers which chunkservers are lost, so they cannot outvote it.
func TestRestoreFromBeforeSalvage(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		restore := c.backUp()
		c.kill(1, 2)
		c.apply(1, 2)
		c.awaitEnd()
		c.acceptAll("db")
		c.write(c.db, "second")
		restore()
		c.disk(2).Start()
		c.AwaitStatus("the removal of the lost chunkservers", patience, func(s *metav1.ClusterStatusReply) bool {
			return len(s.GetChunkservers()) == 1 && s.GetCopysetsWithoutQuorum() == 0
		})
		c.refused(1)
		c.ledBy(3)
		for _, set := range c.copysets() {
			if len(set.GetPeers()) != 1 {
				t.Error(set)
			}
		}
		c.reads(c.db, "second")
	})
}

// Copysets that are closed, and that the restored metadata does not list, are opened without a new plan.
func TestRestoreWhileClosedWithoutData(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		c.kill(1, 2, 3)
		c.replace(1)
		restore := c.backUp()
		c.pause()
		c.apply(1, 2, 3)
		c.awaitClosed()
		restore()
		c.Heal()
		c.Await("the salvage", patience, func() error { return lacks(c.steps(), "resume", "finish") })
		c.awaitEnd()
		c.ledBy(4)
		c.acceptAll("db")
		c.unreadable(c.db)
	})
}

// A restore cancels the salvage in its backup.
func TestRestoreFromDuringSalvage(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		c.kill(1, 2)
		c.plan(1, 2)
		c.disk(3).Isolate()
		c.apply(1, 2)
		c.backUp()()
		c.Heal()
		c.awaitRemedy("no-quorum", "ashlar cluster salvage")
		c.Await("the salvage", patience, func() error { return errorOf(c.Admin.Salvage(c.ctx, &metav1.SalvageRequest{})) })
		c.awaitEnd()
		c.ledBy(3)
		c.acceptAll("db")
		c.reads(c.db, "first")
	})
}

// The only survivor got its replicas after the backup, and holds a volume that the restored metadata lacks.
func TestSalvageAfterRestore(t *testing.T) {
	testenv.Slow(t)
	test(t, func(t *testing.T) {
		c := newCluster(t, 3, 3)
		c.AddChunkserver(c.Machines[2])
		restore := c.backUp()
		c.must(c.drain(3, false))
		c.AwaitStatus("the drain", patience, func(s *metav1.ClusterStatusReply) bool {
			return s.GetChunkservers()[2].GetCopysets() == 0 && s.GetHealthy()
		})
		c.write(c.db, "second")
		c.create("newer")
		c.kill(1, 2, 3, 4)
		restore()
		c.plan()
		c.refuses("Chunkserver 4 may have more recent data", 1, 2, 3)
		c.start(4)
		c.apply(1, 2, 3)
		c.awaitEnd()
		c.ledBy(4)
		c.acceptAll("db")
		c.reads(c.db, "second")
		if got, db := c.allocated(), c.volume("db").GetAllocated(); got != 2*db || got == 0 {
			t.Errorf("the copysets hold %d bytes, and db has %d: want as many for the newer volume", got, db)
		}
	})
}

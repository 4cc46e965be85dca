package restores

import (
	"slices"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// dumpAt dumps the metadata after some more commits. The function returns that dump, or the current metadata if there were fewer.
func (s *site) dumpAt(commits int) func() *clientv3.GetResponse {
	var dump atomic.Pointer[clientv3.GetResponse]
	at := s.commits.Load() + 1 + int64(commits)
	s.before.Store(new(func(commit int64) bool {
		if commit == at {
			dump.Store(s.dump())
		}
		return true
	}))
	return func() *clientv3.GetResponse {
		s.before.Store(nil)
		if dump.Load() == nil {
			return s.dump()
		}
		return dump.Load()
	}
}

// Both metaservers fail over at every period-th commit, from each possible start. So a failover hits every step of a restore,
// a standby, a promotion in the middle of a job, and a failback.
func TestFailoverAtEachStep(t *testing.T) {
	t.Parallel()
	const period = 17
	starts := period
	if testing.Short() {
		starts = 1
	}
	variants(t, starts, func(t *testing.T, start int) {
		a, b := twoSites(t)
		var failovers atomic.Int64
		for _, s := range []*site{a, b} {
			s.before.Store(new(func(commit int64) bool {
				if commit%period == int64(start) {
					failovers.Add(1)
				}
				return commit%period != int64(start)
			}))
		}
		first, want := a.backup("db", "log")
		j, err := b.restore(first, Request{Suffix: "2"})
		b.must(err)
		b.must(b.create(CreateRequest{}))
		b.await(j)
		b.expect(want, "db2", "log2")
		b.applied("db", first)

		stalled := b.stall(1)
		a.write("db", content{0: "new", 1: "new", 2: ""})
		a.backup("db", "log")
		stalled()
		b.promoted(first, want, "db", "log")

		b.write("log", content{3: "at b"})
		second, want := b.backup("db", "log")
		lost := a.images("db")
		a.must(a.create(CreateRequest{ReplaceLocal: true}))
		a.applied("db", second)
		a.checkKept(lost[0])
		a.promoted(second, want, "db", "log")
		if failovers.Load() < 4 {
			t.Errorf("only %d failovers", failovers.Load())
		}
	})
}

// checkKept checks that a snapshot of db that is not the standby's has some content.
func (s *site) checkKept(want image) {
	s.t.Helper()
	all, err := s.active().cat.Snapshots.List("db")
	s.must(err)
	if !slices.ContainsFunc(all[0].Records, func(r *snapshots.Record) bool {
		return r.State == snapshots.Ready && !all[0].Receiving.Owns(r) && want.equal(image{r.Size, s.data.read(r.Volume, r.Cut)})
	}) {
		s.t.Fatalf("none of %v has the local writes", s.snapshotNames("db"))
	}
}

// The metadata is restored to each step of a job. The standby continues.
func TestMetadataRestoreWhileFollowing(t *testing.T) {
	slow(t)
	variants(t, 16, func(t *testing.T, step int) {
		a, b := following(t)
		dump := b.dumpAt(step)
		a.write("db", content{0: "second"})
		second, _ := a.backup("db", "log")
		b.applied("db", second)
		old := dump()
		stalled := b.stall(1)
		a.write("db", content{1: "third", 2: "third"})
		third, want := a.backup("db", "log")
		stalled()
		b.restoreMetadata(old)
		b.untouchable("db", "is a standby volume")
		b.hook.Store(nil)
		b.applied("db", third)
		b.until("one snapshot", func() bool { return len(b.snapshotNames("db")) == 1 })
		b.promoted(third, want, "db", "log")
	})
}

// The metadata is restored to each step of a promotion. What hosts have written since is not overwritten.
func TestMetadataRestoreAfterPromotion(t *testing.T) {
	slow(t)
	variants(t, 16, func(t *testing.T, step int) {
		a, b := following(t)
		if step%2 == 0 {
			stalled := b.stall(1)
			a.write("db", content{0: "new", 1: "new"})
			a.backup("db", "log")
			stalled()
		}
		dump := b.dumpAt(step)
		b.must(last(b.promote("db", "log")))
		old := dump()
		b.hook.Store(nil)
		b.write("db", content{2: "from a host"})
		want := b.images("db", "log")
		b.restoreMetadata(old)
		b.until("the end of the standby", func() bool {
			m := b.active()
			m.w.RLock()
			defer m.w.RUnlock()
			return len(m.records.standbys) == 0
		})
		b.expect(want, "db", "log")
	})
}

// The metadata is restored to each step of a failback, and to before it. The half-written volume is not usable, and the local
// writes are not lost.
func TestMetadataRestoreDuringFailback(t *testing.T) {
	slow(t)
	variants(t, 20, func(t *testing.T, step int) {
		a, b := following(t)
		b.must(last(b.promote("db", "log")))
		b.write("db", content{0: "at b", 1: "at b"})
		id, want := b.backup("db", "log")
		a.write("db", content{3: "at a"})
		local := a.images("db")
		dump := a.dumpAt(step)
		stalled := a.stall(1)
		a.must(a.create(CreateRequest{ReplaceLocal: true}))
		stalled()
		a.restoreMetadata(dump())
		a.untouchable("db", "standby")
		a.hook.Store(nil)
		if a.standby("db") == nil {
			a.refused(last(a.promote("db", "log")), "ashlar standby create")
			a.must(a.create(CreateRequest{}))
		}
		a.applied("db", id)
		a.until("the cleanup", func() bool {
			m := a.active()
			m.w.RLock()
			defer m.w.RUnlock()
			return len(m.garbage(m.records.standbys[m.volumes.Get(1).Clone.Inbound.Owner])) == 0
		})
		a.checkKept(local[0])
		a.promoted(id, want, "db", "log")
	})
}

// A salvage may have lost writes, so the standby compares its volumes with the backup again.
func TestSalvageOfStandby(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		id := b.standby("db").GetApplied()
		want := a.images("db", "log")
		v := b.volume("db")
		c, _ := v.Content().Map.Copyset(1)
		b.must(b.data.in(c, v.ID, func(s *stored) error { clear(s.versions[0]); return nil }))
		b.must(b.active().cat.Volumes.Withhold(t.Context(), 1, func(*catalog.VolumeRecord) bool { return true }))
		b.until("the repair", func() bool { return !b.volume("db").Withheld() })
		b.promoted(id, want, "db", "log")
	})
}

// A volume that joins the group after a metadata restore has an access generation of another era than the others.
func TestPromoteAfterMetadataRestore(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		b.restoreMetadata(b.dump())
		a.createVolume("index")
		id, want := a.backup("db", "index", "log")
		b.applied("db", id)
		b.promoted(id, want, "db", "index", "log")
	})
}

package restores

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// dumpWithoutBackups returns the metadata without its repositories, backups and jobs.
func (s *site) dumpWithoutBackups() *clientv3.GetResponse {
	dump := s.dump()
	all := dump.Kvs
	dump.Kvs = nil
	for _, kv := range all {
		table, _, _ := strings.Cut(strings.TrimPrefix(string(kv.Key), s.prefix+"/"), "/")
		if !strings.HasPrefix(table, "repositor") && !strings.HasPrefix(table, "backup") && !strings.HasPrefix(table, "job") {
			dump.Kvs = append(dump.Kvs, kv)
		}
	}
	return dump
}

// The metadata is from before the first repository was added. The half-written volume is never usable, whether or not its
// copysets respond at the start of the term, and even if it has no snapshot left.
func TestMetadataWithoutRepositoryDuringFailback(t *testing.T) {
	slow(t)
	variants(t, 3, func(t *testing.T, i int) {
		a, b := following(t)
		old := a.dumpWithoutBackups()
		silent := i >= 1
		b.must(last(b.promote("db", "log")))
		b.write("db", content{0: "at b", 1: "at b"})
		id, want := b.backup("db", "log")
		stalled := a.stall(1)
		a.must(a.create(CreateRequest{}))
		stalled()
		v := a.volume("db")
		a.active().stop()
		if i == 2 {
			for _, c := range v.Content().Map.Copysets() {
				a.must(a.data.in(c, v.ID, func(s *stored) error { clear(s.Versions); return nil }))
			}
		}
		a.data.unmarked.Store(new(func(layout.VolumeID, snapshots.Grant) bool { return true }))
		if !silent {
			a.data.unmarked.Store(nil)
			a.data.setDown(2)
		}
		a.loadMetadata(old)
		before := a.volume("db")
		if !silent {
			a.refused(a.checkUsable(before), "ashlar standby create")
			a.refused(last(a.active().cat.Volumes.Accept(t.Context(), "db")), "being compared")
		}
		a.data.unmarked.Store(nil)
		a.data.setDown(0)
		a.reconciled()
		a.untouchable("db", "ashlar repository add")
		if silent && a.volume("db").Rights <= before.Rights {
			t.Error("hosts that have logged in since the restore can still write")
		}

		a.hook.Store(nil)
		a.failover()
		a.addRepository(true, false)
		a.must(a.create(CreateRequest{}))
		a.applied("db", id)
		a.promoted(id, want, "db", "log")
	})
}

// Metadata without repositories gets its volumes back, whether or not they have later snapshots.
func TestMetadataWithoutRepository(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		a, _ := twoSites(t)
		take := func(name string, volumes ...string) {
			a.must(last(a.active().cat.Snapshots.Create(t.Context(), &snapshots.CreateRequest{Volumes: volumes, Name: name})))
		}
		take("known", "db", "log")
		old := a.dumpWithoutBackups()
		want := a.images("db", "log")
		take("later", "log")
		a.restoreMetadata(old)
		a.expect(want, "db", "log")
	})
}

// withhold keeps the flags of a volume from its copysets: all, or only those that say that it is complete. It returns a function
// that waits until that has stopped two attempts.
func (s *site) withhold(name string, all bool) (await func()) {
	var refused atomic.Int64
	v := s.volume(name)
	s.data.unmarked.Store(new(func(id layout.VolumeID, g snapshots.Grant) bool {
		return id == v.ID && (all || g.Epoch%2 == 0) && refused.Add(1) > 0
	}))
	return func() {
		s.until("the flags", func() bool { return refused.Load() > int64(len(v.Content().Map.Copysets())) })
	}
}

// usable returns the names of the usable volumes.
func (s *site) usable() []string {
	return sortedNames(slices.DeleteFunc(s.volumes(), func(v *catalog.VolumeRecord) bool { return s.checkUsable(v) != nil }))
}

// A promotion has flagged only db when the metadata is restored to before the failback, to before the promotion, or to that moment.
// Both volumes become usable with the same backup, or none does.
func TestMetadataRestoreDuringPromotion(t *testing.T) {
	slow(t)
	variants(t, 10, func(t *testing.T, i int) {
		from, to := following(t)
		dumps := []*clientv3.GetResponse{from.dump()}
		early := i%2 == 1
		want := from.images("db", "log")
		if i >= 4 {
			var id string
			to.must(last(to.promote("db", "log")))
			from, to = to, from
			from.write("log", content{0: "at b"})
			id, want = from.backup("db", "log")
			to.must(to.create(CreateRequest{}))
			to.applied("db", id)
		}
		dumps = append(dumps, to.dump())
		stopped := to.withhold("log", early)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		done := make(chan error)
		go func() { done <- last(to.active().Promote(ctx, []string{"db", "log"}, "call")) }()
		stopped()
		cancel()
		to.refused(<-done, "canceled")
		dumps = append(dumps, to.dump())
		to.active().stop()
		to.data.unmarked.Store(nil)
		from.write("log", content{1: "newer"})
		newer, newest := from.backup("db", "log")

		old := dumps[[]int{1, 2, 0, 1, 2}[i/2]]
		to.restoreMetadata(old)
		if !early {
			to.expect(want, "db", "log")
			to.until("the end of the standby", func() bool { return len(to.active().Standbys()) == 0 })
			to.must(to.deleteVolume("db", true))
			to.until("the deletion", func() bool { return len(to.active().cat.View().Volumes) == 1 })
			to.restoreMetadata(old)
			to.expect(want[1:], "log")
			return
		}
		if usable := to.usable(); len(usable) > 0 {
			t.Fatalf("only %v is usable", usable)
		}
		if to.standby("db") == nil {
			to.must(to.create(CreateRequest{}))
		}
		to.applied("db", newer)
		to.promoted(newer, newest, "db", "log")
	})
}

// A promotion is abandoned after it has flagged db complete, and the standby follows again. The metadata is restored while a
// job has written half of the next backup. No volume becomes usable.
func TestMetadataRestoreAfterAbandonedPromotion(t *testing.T) {
	slow(t)
	simnet.Test(t, func(t *testing.T) {
		from, to := following(t)
		old := to.dump()
		stopped := to.withhold("log", false)
		done := make(chan error, 1)
		go func() { done <- last(to.active().Promote(t.Context(), []string{"db", "log"}, "call")) }()
		stopped()
		m := to.active()
		to.must(m.update(t.Context(), func(x *metastore.Tx) error { // as after a salvage that has lost the applied snapshot
			s, err := m.find([]string{"db"}, "")
			if err == nil {
				s = s.clone()
				s.Promoting = ""
				m.put(x, s)
			}
			return err
		}))
		to.refused(<-done, "interrupted")
		to.data.unmarked.Store(nil)

		stalled := to.stall(1)
		from.write("db", content{0: "newer", 1: "newer"})
		newer, want := from.backup("db", "log")
		stalled()
		to.active().stop()
		to.restoreMetadata(old)
		if usable := to.usable(); len(usable) > 0 {
			t.Fatalf("%v is usable", usable)
		}
		to.hook.Store(nil)
		to.failover()
		to.applied("db", newer)
		to.promoted(newer, want, "db", "log")
	})
}

// A restore has flagged only db when the metadata is restored. Both volumes become usable.
func TestMetadataRestoreAtEndOfRestore(t *testing.T) {
	slow(t)
	variants(t, 2, func(t *testing.T, i int) {
		a, b := twoSites(t)
		id, want := a.backup("db", "log")
		stalled := b.stall(2)
		j, err := b.restore(id, Request{})
		b.must(err)
		stalled()
		early := b.dump()
		stopped := b.withhold("log", true)
		b.hook.Store(nil)
		stopped()
		old := []*clientv3.GetResponse{early, b.dump()}[i]
		b.active().stop()
		b.data.unmarked.Store(nil)
		b.restoreMetadata(old)
		b.await(j)
		b.expect(want, "db", "log")
	})
}

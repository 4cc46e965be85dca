package restores

import (
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// salvage withholds db as a salvage does, and takes it back to some older content.
func (s *site) salvage(older content) {
	s.write("db", older)
	s.must(s.active().cat.Volumes.Withhold(s.t.Context(), 1, func(v *catalog.VolumeRecord) bool { return v.Name == "db" }))
}

func TestStandbyKeepsDataFromBeforeSalvage(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		before := b.standby("db").GetApplied()
		newer := a.images("db", "log")
		a.salvage(content{0: "older"})
		a.must(last(a.active().cat.Volumes.Accept(t.Context(), "db")))

		// The standby misses the first backup after the salvage, and fails over while it applies the second.
		b.active().stopWorker()
		a.backup("db", "log")
		a.write("log", content{0: "later"})
		a.backup("db", "log")
		stalled := b.stall(1)
		b.failover()
		b.active()
		stalled()
		b.failover()
		b.hook.Store(nil)
		a.write("db", content{1: "later"})
		id, want := a.backup("db", "log")
		b.applied("db", id)

		name := "before-salvage-" + before
		b.until("the old snapshots to go", func() bool { return slices.Equal(b.snapshotNames("db"), []string{name, "standby-" + id}) })
		if kept := b.standby("db").GetKept(); !slices.Equal(kept, []string{"db@" + name, "log@" + name}) {
			t.Errorf("kept: %v", kept)
		}
		b.refused(b.active().Delete(t.Context(), []string{"db", "log"}, false), "--with-snapshots")
		for _, volume := range []string{"db", "log"} {
			b.must(last(b.active().cat.Clones.Clone(t.Context(), &snapshots.CloneRequest{Volume: volume, Snapshot: name, Name: volume + "-newer"})))
		}
		b.expect(newer, "db-newer", "log-newer")
		b.promoted(id, want, "db", "log")
	})
}

// The standby has the better copy. The salvaged volumes get it back without being accepted.
func TestFailbackOntoSalvagedVolumes(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		id := b.standby("db").GetApplied()
		want := a.images("db", "log")
		a.salvage(content{0: "older"})
		b.promoted(id, want, "db", "log")
		id, _ = b.backup("db", "log")
		a.must(a.create(CreateRequest{ReplaceLocal: true}))
		a.applied("db", id)
		a.promoted(id, want, "db", "log")
		if a.volume("db").Withheld() {
			t.Error("the volume still has to be accepted")
		}
	})
}

package metarpc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/network/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/salvage"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

func (w *site) plan(lost ...uint64) *metav1.SalvagePlan {
	w.t.Helper()
	p, err := w.s.admin.PlanSalvage(w.ctx, &metav1.PlanSalvageRequest{Lost: lost})
	w.must(err)
	return p
}

// apply applies a plan, and agrees to all that it loses.
func (w *site) apply(lost ...uint64) {
	w.t.Helper()
	q := &metav1.SalvageRequest{Lost: lost}
	for _, c := range w.plan(lost...).GetCopysets() {
		if c.GetWithoutSurvivor() {
			q.WithoutSurvivor = append(q.WithoutSurvivor, c.GetId())
		}
	}
	_, err := w.s.admin.Salvage(w.ctx, q)
	w.must(err)
}

func (w *site) says(got any, want ...string) {
	w.t.Helper()
	for _, text := range want {
		if !strings.Contains(fmt.Sprint(got), text) {
			w.t.Errorf("no %q in: %v", text, got)
		}
	}
}

// refuses checks that a salvage is rejected.
func (w *site) refuses(why string, lost ...uint64) {
	w.t.Helper()
	_, err := w.s.admin.Salvage(w.ctx, &metav1.SalvageRequest{Lost: lost})
	w.says(err, why)
}

// remedies returns the remedy of each alarm.
func (w *site) remedies() map[string]string {
	out := map[string]string{}
	for _, a := range w.s.Status(w.ctx).GetAlarms() {
		out[a.GetId()] = a.GetRemedy()
	}
	return out
}

func (w *site) finished() bool { return w.term().Topology.Salvages.Run() == nil }

// table returns the revision of the last change to a table, and its content.
func (w *site) table(name string) (revision int64, text string) {
	r, err := w.etcd.Get(w.ctx, w.prefix()+"/"+name, clientv3.WithPrefix())
	w.must(err)
	for _, kv := range r.Kvs {
		revision, text = max(revision, kv.ModRevision), text+string(kv.Value)
	}
	return revision, text
}

func (w *site) volume(name string) *metav1.Volume {
	v, err := w.s.admin.ShowVolume(w.ctx, &metav1.ShowVolumeRequest{Name: name})
	w.must(err)
	return v
}

func (w *site) accept(name string) error {
	_, err := w.s.admin.AcceptVolume(w.ctx, &metav1.AcceptVolumeRequest{Name: name})
	return err
}

// served checks that all copysets of db are open, and led by a chunkserver.
func (w *site) served(by uint64, empty bool) {
	w.t.Helper()
	for _, id := range w.volume("db").GetRanges()[0].GetCopysets() {
		if on, r := w.leader(id); r == nil || by != 0 && on != by || r.closed || r.empty != empty {
			w.t.Errorf("copyset %d is led by chunkserver %d, want %d and empty=%v: %+v", id, on, by, empty, r)
		}
	}
}

func (w *site) each(disk uint64, f func(*siteReplica)) {
	for _, r := range w.disks[disk].replicas {
		f(r)
	}
}

func TestSalvagePlan(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 5, 5)
		w.each(5, func(r *siteReplica) { r.index++ })
		w.refuses("Chunkserver 1 (192.0.2.1:7500) is up", 1, 2, 3)
		w.refuses("there is no chunkserver 9", 9)
		w.stop(1, 2)
		w.refuses("No copyset needs a salvage. To give up chunkservers 1, 2 without losing data, run ashlar chunkserver drain 1; ashlar chunkserver drain 2.", 1, 2)
		w.stop(3, 5)
		w.refuses("Start chunkservers 3, 5. If those disks are permanently lost, see what a salvage can recover: ashlar cluster salvage --lost 1,2,3,5", 1, 2)
		w.refuses("Chunkserver 5 may have more recent data than the survivors. Start chunkserver 5.", 1, 2, 3)
		w.disks[5].down = false
		w.elect(false)
		w.pass(2)
		if w.refuses("has just become active", 1, 2, 3); !w.plan(1, 2, 3).GetRetry() {
			t.Error("a young term does not ask for a retry")
		}
		for range 8 {
			w.pass(1)
			w.term().Topology.Responded(3, nil)
		}
		w.refuses("Chunkserver 3 (192.0.2.3:7500) sends no heartbeats, but it is running", 1, 2, 3)
		w.pass(20)

		before, _ := w.table("")
		p := w.plan(3, 2, 1, 1)
		if after, _ := w.table(""); after != before {
			t.Error("the plan changed the metadata")
		}
		if len(p.GetObstacles()) > 0 || len(p.GetCopysets()) != 3 || len(p.GetVolumes()) != 1 || !slices.Equal(p.GetLost(), []uint64{1, 2, 3}) {
			t.Fatal(p)
		}
		for _, c := range p.GetCopysets() {
			if s := c.GetSurvivors(); len(s) != 2 || s[0].GetChunkserver() != 5 {
				t.Error(c)
			}
		}
		w.says(p.GetEffects(), "Chunkservers 1, 2, 3 are removed permanently", "had not reached it are lost", "1m0s ago", "1 volume is unavailable")
		w.says(p.GetWarnings(), "power off")
	})
}

// TestSalvageSurvivesFailovers starts a new term after each transaction and each kind of request.
func TestSalvageSurvivesFailovers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 5, 5)
		const forgotten = 99 // a volume whose deletion the survivors have missed
		w.each(4, func(r *siteReplica) { r.index += 5 })
		w.each(5, func(r *siteReplica) { r.term, r.access[forgotten] = 2, 1 })
		w.create("old")
		_, err := w.term().Catalog.Trash.Delete(w.ctx, catalog.DeleteRequest{Name: "old"})
		w.must(err)
		access := w.volume("db").GetAccessGeneration()
		w.stop(1, 2, 3)
		w.disks[4].deaf = true
		w.apply(1, 2, 3)
		w.elect(false)
		w.pass(20)
		if v := w.volume("db"); v.GetState() != metav1.VolumeState_VOLUME_STATE_DOUBTED || v.GetAccessGeneration() != access+1 {
			t.Errorf("during the salvage: %v", v)
		}
		w.says(w.accept("db"), "still being salvaged")
		w.says(w.remedies()["no-quorum"], "Wait for the salvage")
		_, err = w.term().Catalog.Volumes.Create(w.ctx, catalog.VolumeSpec{Name: "new", Geometry: geometry})
		w.says(err, "being salvaged")

		w.disks[4].deaf, w.crash = false, map[string]bool{}
		last, _ := w.table("audit/")
		w.until("the salvage is finished", func() bool {
			if now, _ := w.table("audit/"); now != last || w.crashed {
				last, w.crashed = now, false
				w.elect(false)
			}
			return w.finished()
		})
		w.served(5, false)
		w.each(5, func(r *siteReplica) {
			if r.access[forgotten] != layout.DeletedAccess {
				t.Error("a volume without a record was not deleted")
			}
		})
		_, audit := w.table("audit/")
		w.says(audit, "Salvage: withhold", "Salvage: choose", "Salvage: finish")
		_, err = w.register(2, 2, 2)
		w.says(err, "declared lost", "empty directory")

		w.add(1)
		w.add(2)
		w.add(3)
		_, err = w.term().Catalog.Trash.Undelete(w.ctx, "old", "", "")
		w.must(err)
		w.until("only the volumes wait", func() bool { r := w.remedies(); return len(r) == 1 && r["volume-salvaged"] != "" })
		for _, c := range w.term().Topology.View().Copysets {
			if c.Live != 5 {
				t.Errorf("copyset %d has %d replicas", c.Record.ID, c.Live)
			}
		}
		for _, name := range []string{"db", "old"} {
			if !w.volume(name).GetWithheld() || w.accept(name) != nil || w.volume(name).GetState() != metav1.VolumeState_VOLUME_STATE_ACTIVE {
				t.Errorf("accepting %v", w.volume(name))
			}
		}
		if s := w.s.Status(w.ctx); !s.GetHealthy() {
			t.Error(s.GetProblems())
		}
	})
}

func TestSalvageLosesItsSurvivor(t *testing.T) {
	t.Parallel()
	begin := func(t *testing.T) *site {
		w := newSite(t, 5, 5)
		w.each(5, func(r *siteReplica) { r.index++ })
		w.stop(1, 2, 3)
		w.paused = true
		w.apply(1, 2, 3)
		return w
	}
	t.Run("dies", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := begin(t)
			w.pass(20)
			w.says(w.remedies()["salvage-stuck"], "cannot be opened: no response")
			w.stop(5)
			w.says(w.remedies()["salvage-stuck"], "Start chunkserver 5.", "ashlar cluster salvage --lost 5")
			w.paused = false
			w.apply(5)
			w.until("the salvage is finished", w.finished)
			w.served(4, false)
		})
	})
	t.Run("fails", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := begin(t)
			w.until("it is chosen", func() bool { return len(w.term().Topology.View().Salvage.Orders) > 0 })
			w.each(5, func(r *siteReplica) { r.failure = "damaged" })
			w.paused = false
			w.until("the salvage is finished", w.finished)
			w.served(4, false)
		})
	})
	t.Run("all fail", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := begin(t)
			w.add(1)
			w.each(4, func(r *siteReplica) { r.failure = "damaged" })
			w.stop(5)
			w.paused = false
			w.apply(5)
			w.pass(70)
			w.says(w.remedies()["salvage-stuck"], "on chunkserver 4, does not work: damaged", "ashlar cluster salvage --lost 4")
			w.stop(4)
			w.refuses("does not agree to lose its data", 4)
			w.says(w.plan(4).GetEffects(), "ALL DATA THERE IS LOST")
			w.apply(4)
			w.until("the salvage is finished", w.finished)
			w.served(6, true)
		})
	})
	t.Run("data vanishes", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := begin(t)
			w.pass(10)
			clear(w.disks[4].replicas)
			clear(w.disks[5].replicas)
			w.paused = false
			w.pass(70)
			w.says(w.remedies()["salvage-stuck"], "has lost its last replica")
			w.apply()
			w.until("the salvage is finished", w.finished)
			w.served(0, true)
		})
	})
}

// TestSalvageKeepsQuorums loses two of four disks. Only the copysets with both of them are salvaged.
func TestSalvageKeepsQuorums(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 4, 3)
		w.stop(1, 2)
		p := w.plan(1, 2)
		w.says(p.GetEffects(), "enough replicas and all data")
		w.apply(1, 2)
		w.until("the salvage is finished", w.finished)
		for _, c := range w.term().Topology.View().Copysets {
			id := uint64(c.Record.ID)
			if both := w.disks[1].replicas[id] != nil && w.disks[2].replicas[id] != nil; !c.Quorum || both != (c.Leader.Salvage != 0) {
				t.Errorf("copyset %d: %+v", id, c)
			}
		}
	})
}

func TestSalvageAndRestore(t *testing.T) {
	t.Parallel()
	t.Run("from before", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := newSite(t, 3, 3)
			restore := w.backup()
			w.stop(1, 2)
			w.apply(1, 2)
			w.until("the salvage is finished", w.finished)
			restore()
			w.disks[1].down, w.disks[2].down = false, false
			w.pass(10)
			_, err := w.register(1, 1, 1)
			w.says(err, "declared lost")
			for _, c := range w.term().Topology.View().Copysets {
				if c.LeaderOn != 3 || c.Voters != 1 {
					t.Errorf("%+v", c.Record)
				}
			}
		})
	})
	t.Run("of closed copysets without data", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := newSite(t, 3, 3)
			w.stop(1, 2, 3)
			w.add(1)
			restore := w.backup()
			w.pass(1)
			w.paused = true
			w.apply(1, 2, 3)
			w.pass(10)
			restore()
			w.paused = false
			w.pass(20)
			w.served(4, true)
		})
	})
	t.Run("from during", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := newSite(t, 3, 3)
			w.stop(1, 2)
			w.apply(1, 2)
			w.backup()()
			w.pass(10)
			w.says(w.remedies()["no-quorum"], "ashlar cluster salvage")
			w.apply()
			w.until("the salvage is finished", w.finished)
			w.served(3, false)
		})
	})
	t.Run("then a salvage", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := newSite(t, 3, 3)
			moved := w.add(3)
			restore := w.backup()
			w.disks[3].down = true // and replaced, so its replicas are rebuilt
			w.until("the replicas have moved", func() bool { return w.term().Topology.View().Chunkservers[2].Copysets == 0 && len(w.remedies()) == 0 })
			const newer = 99 // a volume that is not in the backup
			w.each(moved, func(r *siteReplica) { r.access[newer] = 1 })
			w.disks[1].down, w.disks[2].down = true, true
			restore()
			w.stop(moved)
			w.refuses("Chunkserver 4 may have more recent data", 1, 2, 3)
			w.disks[moved].down = false
			w.pass(1)
			w.apply(1, 2, 3)
			w.until("the salvage is finished", w.finished)
			w.served(moved, false)
			w.each(moved, func(r *siteReplica) {
				if r.access[newer] != 1 {
					t.Error("a volume that the restored metadata lacks was deleted")
				}
			})
		})
	})
}

func TestRetireUnusedCopysets(t *testing.T) {
	t.Parallel()
	begin := func(t *testing.T) *site {
		w := newSite(t, 3, 3)
		w.disks[1].down, w.disks[2].down = true, true
		w.add(1)
		w.add(2)
		w.pass(10)
		return w
	}
	remove := func(w *site) error {
		_, err := w.s.admin.RemoveChunkserver(w.ctx, &metav1.RemoveChunkserverRequest{Id: 1})
		return err
	}
	const remedy = "Mount the original disks of chunkservers 1, 2, and restart the chunkservers that run in their place. " +
		"If those disks are permanently lost, see what a salvage can recover: ashlar cluster salvage --lost 1,2"
	t.Run("after a deletion", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := begin(t)
			cat, old := w.term().Catalog, w.volume("db").GetRanges()[0].GetCopysets()
			w.must(w.term().Topology.Chunkservers.Drain(w.ctx, 3, false))
			_, err := cat.Trash.Delete(w.ctx, catalog.DeleteRequest{Name: "db"})
			w.must(err)
			w.pass(5)
			all := w.remedies()
			for id, got := range all {
				if got != remedy {
					t.Errorf("%s: %s", id, got)
				}
			}
			w.says(all, "no-quorum", "chunkserver-replaced", "drain-stuck")
			w.says(remove(w), remedy)

			w.must(w.term().Topology.Chunkservers.Drain(w.ctx, 3, true))
			_, err = cat.Trash.Purge(w.ctx, "db")
			w.must(err)
			w.pass(1)
			w.must(salvage.Raiser{Salvages: w.term().Topology.Salvages}.DeleteVolume(w.ctx, layout.CopysetID(old[0]), 1))
			w.elect(false)
			w.disks[2].down = false
			w.pass(10)
			w.must(remove(w))
			for _, id := range old {
				if w.disks[2].replicas[id] != nil || w.disks[3].replicas[id] != nil {
					t.Errorf("copyset %d still has replicas", id)
				}
			}
		})
	})
	t.Run("not after a restore", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := begin(t)
			w.backup()()
			_, err := w.term().Catalog.Trash.Delete(w.ctx, catalog.DeleteRequest{Name: "db", Now: true})
			w.must(err)
			w.pass(10)
			w.says(remove(w), remedy)
			w.says(w.remedies()["deletion-waits"], remedy)
			w.apply(1, 2)
			w.until("the salvage is finished", w.finished)
		})
	})
	t.Run("not while merely down", func(t *testing.T) {
		t.Parallel()
		simnet.Test(t, func(t *testing.T) {
			w := newSite(t, 3, 3)
			_, err := w.term().Catalog.Trash.Delete(w.ctx, catalog.DeleteRequest{Name: "db", Now: true})
			w.must(err)
			w.stop(1, 2)
			w.says(remove(w), "Start chunkservers 1, 2.", "ashlar chunkserver drain 1; ashlar chunkserver drain 2")
			w.refuses("No copyset needs a salvage", 1, 2)
			w.must(w.term().Topology.Chunkservers.Drain(w.ctx, 1, false))
			w.must(w.term().Topology.Chunkservers.Drain(w.ctx, 2, false))
			w.pass(1)
			w.must(remove(w))
		})
	})
}

// TestSalvageRaisesLevel: the lost chunkservers have not reported in this term, and do not block the upgrade.
func TestSalvageRaisesLevel(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 4, 3)
		w.stop(1, 2, 4)
		w.elect(false)
		w.pass(7)
		var raised level.Level
		w.term().Level, w.term().End = level.Clones, func() {}
		w.term().RaiseLevel = func(_ context.Context, l level.Level) error { raised = l; return nil }
		w.refuses("4", 1, 2)
		w.disks[4].down = false
		w.pass(1)
		w.says(w.plan(1, 2).GetWarnings(), "feature level is raised")
		if raised != 0 {
			t.Error("a plan or a rejected salvage raised the level")
		}
		_, err := w.s.admin.Salvage(w.ctx, &metav1.SalvageRequest{Lost: []uint64{1, 2}})
		if !errors.Is(err, metastore.ErrFenced) || raised < level.Salvage || !w.finished() {
			t.Errorf("level %d: %v", raised, err)
		}
	})
}

func TestSalvageFailsImport(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 3, 3)
		v, err := w.term().Catalog.Volumes.Create(w.ctx, catalog.VolumeSpec{Name: "image", Geometry: geometry, Import: true})
		w.must(err)
		w.stop(1, 2)
		w.apply(1, 2)
		w.until("the salvage is finished", w.finished)
		_, err = w.s.admin.FinishImport(w.ctx, &metav1.FinishImportRequest{VolumeId: uint64(v.ID)})
		w.says(err, "import it again")
	})
}

package catalog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// heldData is what the copysets of a rig report.
type heldData struct {
	inv    snapshots.Inventory
	chunks []snapshots.Chunk
	// silent is the error of every inspection, and refusal that of the failing requests.
	silent, refusal error
}

func (r *rig) Complete() bool { return true }

func (r *rig) NearlyFull() map[layout.ChunkserverID]placement.NearlyFullDisk {
	if r.roomy.Load() {
		return nil
	}
	return map[layout.ChunkserverID]placement.NearlyFullDisk{1: {Needed: 1 << 30}}
}

func (r *rig) Inspect(_ context.Context, copysets []layout.CopysetID, inv snapshots.Inventory) map[layout.CopysetID]error {
	r.mu.Lock()
	defer r.mu.Unlock()
	failed := map[layout.CopysetID]error{}
	if r.held.silent != nil {
		for _, c := range copysets {
			failed[c] = r.held.silent
		}
		return failed
	}
	maps.Copy(inv, r.held.inv)
	return failed
}

func (r *rig) Chunks(context.Context, layout.VolumeID, []layout.CopysetID, uint32) ([]snapshots.Chunk, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.held.chunks), nil
}

func (r *rig) End(context.Context, snapshots.Version, int64) (int64, error) { return 0, nil }

func (r *rig) hold(h heldData) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.held = h
}

// restored begins a term that finds the metadata older than the copysets, which hold h.
func (r *rig) restored(h heldData) {
	r.stop()
	r.hold(h)
	r.fail("")
	r.requests()
	r.restore = true
	r.term()
}

// reconciled waits until no volume waits for its reconciliation or has other work than an import.
func (r *rig) reconciled() {
	r.t.Helper()
	r.until(func() bool {
		return len(r.Reconciler.pending()) == 0 && !slices.ContainsFunc(r.View().Volumes, func(v *VolumeRecord) bool {
			return v.Clone.Work.Kind != "" && v.Clone.Work.Kind != snapshots.WorkImport
		})
	})
}

// changes checks the requests since the last call, other than those about access.
func (r *rig) changes(want ...string) {
	r.t.Helper()
	got := slices.DeleteFunc(r.requests(), func(s string) bool { return strings.HasPrefix(s, "raise") })
	slices.Sort(got)
	if !slices.Equal(got, want) {
		r.t.Errorf("requests %q, want %q", got, want)
	}
}

func (r *rig) listed(volume string) (text string) {
	all, err := r.Snapshots.List(volume)
	r.must(err)
	for _, s := range all[0].Records {
		text += fmt.Sprintf("%s %s, ", s.Name, s.State)
	}
	return text
}

// kept returns the state of a copyset that has kept these versions.
func kept(numbers ...uint64) snapshots.CopysetState {
	s := snapshots.CopysetState{Versions: map[uint64]snapshots.VersionState{}}
	for _, n := range numbers {
		s.Versions[n] = snapshots.VersionState{Kept: true}
		s.Last = n
	}
	return s
}

func rebased(s snapshots.CopysetState, number uint64, base layout.Base) snapshots.CopysetState {
	s.Rebased = number
	s.Last = max(s.Last, number)
	s.Base = base
	return s
}

// first is the snapshot a@s of a rig.
var first = layout.Base{Volume: 1, Version: 1}

// TestRestoreGivesUpRollback: a rollback that no copyset has carried out is not carried out after a restore, even a decided one.
func TestRestoreGivesUpRollback(t *testing.T) {
	t.Parallel()
	for at, versionsHeld := range map[string][]uint64{"raise": {1}, "rebase": {1, 3}} {
		t.Run(at, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.stuck(at, func(ctx context.Context) error { return r.rollback(ctx, "one") })
				r.restored(heldData{inv: snapshots.Inventory{1: {1: kept(versionsHeld...)}}})
				r.reconciled()
				r.changes()
				if s := r.volume("a").Clone; s.Origin.Base().Is() || !strings.Contains(s.Failure, "aborted") {
					t.Errorf("%+v", s)
				}
			})
		})
	}
}

// TestRestoreFinishesRollback: the backup knows nothing of a rollback that has reached one copyset of two. Hosts wait, and
// both copysets end up with one content.
func TestRestoreFinishesRollback(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		one, two snapshots.CopysetState
		want     []string
	}{
		"forward":   {rebased(kept(1, 8), 9, first), kept(8), []string{"rebase 1 as 9 to 0@0", "rebase 1 as 9 to 1@1"}},
		"back":      {kept(1, 8), rebased(kept(8), 9, layout.Base{}), []string{"to 1@8", "to 1@8"}},
		"has grown": {rebased(kept(1, 8), 9, first), snapshots.CopysetState{}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.copysets = 1
				h := heldData{inv: snapshots.Inventory{1: {1: c.one, 2: c.two}}, chunks: []snapshots.Chunk{{Index: 1, Copyset: 2}}}
				r.hold(h)
				if safe := r.Reconciler.probe(t.Context()).safe; safe[1] != (c.want == nil) {
					t.Errorf("hosts are served before the reconciliation: %v", safe[1])
				}
				r.restored(h)
				r.reconciled()
				got := slices.Sorted(slices.Values(slices.DeleteFunc(r.requests(), func(s string) bool { return strings.HasPrefix(s, "raise") })))
				if !slices.EqualFunc(got, c.want, strings.HasSuffix) {
					t.Errorf("requests %q, want %q", got, c.want)
				}
				if v := r.volume("a"); !v.Clone.Origin.Base().Is() || v.Clone.Origin.Number < 9 || v.Restore.Hold {
					t.Errorf("%+v", v)
				}
			})
		})
	}
}

// TestRollbackOutOfSight: a rollback may have reached only copysets that the restored metadata does not know. Its fence and its
// snapshot show that, so hosts wait. A snapshot alone, or a fence alone, does not stop them.
func TestRollbackOutOfSight(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		for _, c := range []struct {
			versions []uint64
			access   layout.AccessGeneration
			safe     bool
		}{{[]uint64{1, 8}, 2, false}, {[]uint64{1, 8}, 1, true}, {[]uint64{1}, 2, true}} {
			state := kept(c.versions...)
			state.Access = c.access
			r.hold(heldData{inv: snapshots.Inventory{1: {1: state}}})
			if safe := r.Reconciler.probe(t.Context()).safe; safe[1] != c.safe {
				t.Errorf("versions %v, access generation %d: hosts are served: %v", c.versions, c.access, safe[1])
			}
		}
	})
}

// TestRestoreWaitsForCopysets: nothing is deleted or changed while a copyset does not answer. Then a snapshot whose cut was
// under way is ready, one that was deleted since goes, and later ones are listed.
func TestRestoreWaitsForCopysets(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.must(r.take("a", "t"))
		r.fail("drop")
		_, err := r.Snapshots.Delete(ctx, []string{"a"}, "t") // a record that is cutting is loaded in the same state
		r.must(err)
		r.copysets = 1
		r.restored(heldData{silent: errors.New("it does not answer")})
		r.until(func() bool { return r.View().ReconcileErrors[1] == "it does not answer" })
		compared := r.refused("is being compared with its copysets")
		compared(r.take("a", "u"))
		compared(r.Snapshots.Delete(ctx, []string{"a"}, "s"))
		compared(r.Volumes.Resize(ctx, "a", 1<<30))
		compared(r.rollback(ctx, "one"))
		compared(r.clone(ctx, "a", "b"))
		r.term()
		if v := r.volume("a"); !v.Restore.Hold {
			t.Errorf("%+v", v)
		}
		r.changes()

		// Copyset 2 has joined the volume after version 7 or has dropped it, and nobody can tell which.
		r.hold(heldData{inv: snapshots.Inventory{1: {1: kept(2, 7, 8), 2: kept(8)}}})
		r.reconciled()
		r.until(func() bool { return r.listed("a") == "t ready, recovered-7 incomplete, recovered-8 ready, " })
		r.changes("drop 1@1", "drop 1@1")
		r.refused("some of its data may be gone")(r.Clones.Clone(ctx, &snapshots.CloneRequest{Volume: "a", Snapshot: "recovered-7", Name: "b"}))
		r.must(errorOf(r.Snapshots.DeleteRecovered(ctx, "a")))
		r.until(func() bool { return r.listed("a") == "t ready, " })
		if below := (snapshotVolumes{r.Catalog}).Get(1).KeepBelow; below <= 8 {
			t.Errorf("schedules may delete the snapshots from %d on", below)
		}
	})
}

// TestRestoredTrashStays: a full disk purges no volume that restored metadata has in the trash, or is about to delete.
func TestRestoredTrashStays(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		for _, name := range []string{"trashed", "deleting", "deleted"} {
			_, err := r.Volumes.Create(ctx, VolumeSpec{Name: name, Geometry: placement.Geometry{Size: 1 << 20}})
			r.must(err)
		}
		r.fail("delete")
		r.o.RaiseWait = time.Millisecond // the copyset never confirms, so each permanent deletion waits this long
		for _, name := range []string{"trashed", "deleting", "deleted"} {
			_, err := r.Trash.Delete(ctx, DeleteRequest{Name: name, Now: name != "trashed"})
			r.must(err)
		}
		r.restored(heldData{inv: snapshots.Inventory{1: {1: kept(1)}, 4: {1: {Access: layout.DeletedAccess}}}})
		r.reconciled()
		r.until(func() bool { return len(r.View().Volumes) == 1 })
		r.must(r.Trash.empty(ctx))
		r.changes("delete 4")
		for _, name := range []string{"trashed", "deleting"} {
			_, err := r.Trash.Undelete(ctx, name, "", "")
			r.must(err)
		}
		_, err := r.Trash.Delete(ctx, DeleteRequest{Name: "trashed"})
		r.must(errors.Join(err, r.Trash.empty(ctx)))
		if len(r.View().Trash) > 0 {
			t.Error("a full disk does not purge a volume that was deleted after the restore")
		}
	})
}

// TestRestoredImport: an import that may have finished goes to the trash when it is deleted, and accept finishes it.
func TestRestoredImport(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		_, err := r.Volumes.Create(ctx, VolumeSpec{Name: "b", Geometry: placement.Geometry{Size: 1 << 20}, Import: true})
		r.must(err)
		r.restored(heldData{inv: snapshots.Inventory{1: {1: kept(1)}}})
		r.reconciled()
		_, err = r.Trash.Delete(ctx, DeleteRequest{Name: "b"})
		r.must(err)
		_, err = r.Trash.Undelete(ctx, "b", "", "")
		r.must(err)
		r.refused("has not finished")(r.take("b", "s"))
		_, err = r.Volumes.Accept(ctx, "b")
		r.must(errors.Join(err, r.take("b", "s")))
	})
}

// TestRestoreFindsFlatten: the base ends with the record if the copysets have ended it.
func TestRestoreFindsFlatten(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.clone(t.Context(), "a", "b"))
		r.restored(heldData{inv: snapshots.Inventory{1: {1: {Last: 1}}, 2: {1: {Last: 2, Rebased: 2}}}})
		r.reconciled()
		if v := r.volume("b"); v.Clone.Origin.Base().Is() || len(v.Clone.Bases()) > 0 {
			t.Errorf("%+v", v)
		}
	})
}

// TestRestoreFindsSnapshot: a snapshot from after the backup is listed.
func TestRestoreFindsSnapshot(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.restored(heldData{inv: snapshots.Inventory{1: {1: kept(5)}}})
		r.reconciled()
		r.until(func() bool { return r.listed("a") == "recovered-5 ready, " })
	})
}

// TestRollbackAfterLostHistory: copysets ignore a REBASE whose number is not above their last one. So a rollback takes a higher
// one, also if nothing has shown that the metadata is out of date.
func TestRollbackAfterLostHistory(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.hold(heldData{inv: snapshots.Inventory{1: {1: rebased(kept(1), 9, first)}}})
		r.must(r.rollback(t.Context(), "one"))
		if got := r.requests(); !slices.Contains(got, "rebase 1 as 11 to 1@1") {
			t.Errorf("requests %q", got)
		}
	})
}

// TestDataBeyondSize: a volume keeps the data that it got after it was enlarged, and a clone does not inherit that.
func TestDataBeyondSize(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.restored(heldData{inv: snapshots.Inventory{1: {1: {Last: 1}}}, chunks: []snapshots.Chunk{{Copyset: 1, End: 6 << 20}}})
		r.reconciled()
		r.until(func() bool { return r.listed("a") == "" })
		r.must(r.take("a", "s"))
		r.refused("ashlar volume resize a --size 6144KiB")(r.rollback(ctx, "one"))
		r.requests()
		r.must(r.clone(ctx, "a", "b"))
		if want := fmt.Sprintf("zero %d+%d", 4<<20, 12<<20); !slices.Contains(r.requests(), want) {
			t.Errorf("the clone has not got %q", want)
		}
		if v, err := r.Volumes.Resize(ctx, "a", 6<<20); err != nil || v.DataEnd != 0 {
			t.Errorf("%+v, %v", v, err)
		}
	})
}

// TestContradiction: a flatten that a copyset refuses has the volume reconciled, also without a known restore.
func TestContradiction(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.must(r.rollback(ctx, "one"))
		r.hold(heldData{inv: snapshots.Inventory{1: {1: rebased(kept(1, 3), 9, first)}}, refusal: snapshots.ErrNoVersion})
		r.fail("detach 1 of 4")
		_, err := r.Clones.Flatten(ctx, "a", false, nil)
		r.must(err)
		r.until(func() bool { return r.volume("a").Clone.Origin.Number == 9 })
		_, err = r.Clones.Flatten(ctx, "a", false, nil)
		r.must(err)
		r.until(func() bool { return !r.volume("a").Clone.Origin.Base().Is() })
	})
}

// TestGivenUpRollbackResumesFlatten: the flatten continues where it was, so it does not need a base that is partly detached.
func TestGivenUpRollbackResumesFlatten(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.must(r.rollback(ctx, "one"))
		r.stuck("detach", func(ctx context.Context) error { _, err := r.Clones.Flatten(ctx, "a", false, nil); return err })
		r.stuck("raise", func(ctx context.Context) error { return r.rollback(ctx, "two") })
		r.requests()
		r.fail("hold")
		r.refused("aborted")(r.rollback(ctx, "two"))
		r.until(func() bool { return !r.volume("a").Clone.Origin.Base().Is() })
		if got := r.requests(); slices.ContainsFunc(got, func(s string) bool { return strings.HasPrefix(s, "fill") }) {
			t.Errorf("the flatten has begun again: %q", got)
		}
	})
}

// TestUndoAtTheLimit: the undo that a rollback offers is possible at any depth, or names the flatten that makes it so.
func TestUndoAtTheLimit(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		back := func(to string) error {
			_, err := r.Clones.Rollback(ctx, rollbackTo("a", to))
			return err
		}
		last := "s"
		for i := range 32 {
			r.must(back(last))
			last = fmt.Sprint("s", i)
			r.must(r.take("a", last))
		}
		r.refused("which is the limit")(back(last))
		r.must(back("s"))
		r.must(back(r.volume("a").Clone.Before))
		r.refused("ashlar volume flatten a --wait")(back("s"))
		_, err := r.Clones.Flatten(ctx, "a", false, nil)
		r.must(err)
		r.reconciled()
		r.must(back(r.volume("a").Clone.Before))
	})
}

package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Salvage applies a step to what the rig's copysets hold, by the rules of package copyset.
func (r *rig) Salvage(_ context.Context, c layout.CopysetID, _ uint64, step snapshots.SalvageStep) error {
	r.mu.Lock()
	id := step.Volume
	n := step.Number
	base := step.Base
	s := r.held.inv[id][c]
	from := r.held.inv[base.Volume][c].Versions
	r.mu.Unlock()
	var text string
	versions := map[uint64]snapshots.VersionState{}
	for number, v := range s.Versions {
		versions[number] = v
	}
	switch _, exists := from[base.Version]; {
	case step.Cut == cut.Keep:
		text = fmt.Sprintf("keep %d@%d", id, n)
		versions[n] = snapshots.VersionState{Kept: true}
	case step.Cut == cut.Drop:
		text = fmt.Sprintf("drop %d@%d", id, n)
		delete(versions, n)
	case base.OfLostVersion() && n <= s.Last, !base.Lost() && base.Is() && !exists:
		return snapshots.ErrNoVersion
	case base.OfLostVersion():
		text = fmt.Sprintf("lose %d@%d", id, n)
		versions[n] = snapshots.VersionState{Kept: true, Lost: true, Missed: true}
	case n <= s.Rebased:
		return nil
	case base.Lost():
		text = fmt.Sprintf("lose %d as %d", id, n)
		s.Rebased = n
		s.Base = layout.Base{}
		s.Lost = true
	default:
		text = fmt.Sprintf("rebase %d as %d to %d@%d", id, n, base.Volume, base.Version)
		s.Rebased = n
		s.Base = base
		s.Lost = from[base.Version].Lost
	}
	if err := r.ask("%s", text); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s.Last = max(s.Last, n)
	s.Versions = versions
	if r.held.inv == nil {
		r.held.inv = snapshots.Inventory{}
	}
	r.held.inv[id] = snapshots.CopysetStates{c: s}
	return nil
}

func (r *rig) InspectClosed(ctx context.Context, c layout.CopysetID) (snapshots.Inventory, error) {
	inv := snapshots.Inventory{}
	return inv, r.Inspect(ctx, []layout.CopysetID{c}, inv)[c]
}

// salvageData salvages the rig's copyset.
func (r *rig) salvageData(empty bool) error {
	return r.Clones.Salvaged(r.t.Context(), r, snapshots.Salvage{Copyset: 1, Number: 1, Empty: empty, Volumes: []layout.VolumeID{3, 2, 1}})
}

// withLostBlocks returns the volumes and snapshots whose records have lost blocks.
func (r *rig) withLostBlocks() (names []string) {
	view := r.View()
	r.w.RLock()
	defer r.w.RUnlock()
	for _, v := range slices.Concat(view.Volumes, view.Trash) {
		if len(v.Clone.Lost) > 0 && !v.Deleting {
			names = append(names, v.Name)
		}
		for _, s := range r.Snapshots.Records(v.ID) {
			if len(s.Lost) > 0 {
				names = append(names, fmt.Sprint(v.Name, "@", s.Cut))
			}
		}
	}
	return names
}

func (r *rig) flatten(name string) {
	_, err := r.Clones.Flatten(r.t.Context(), name, false, nil)
	r.must(err)
	r.reconciled()
}

func (r *rig) dropSnapshot(volume, name string) {
	_, err := r.Snapshots.Delete(r.t.Context(), []string{volume}, name)
	r.must(err)
}

func (r *rig) importVolume(name string) layout.VolumeID {
	v, err := r.Volumes.Create(r.t.Context(), VolumeSpec{Name: name, Geometry: placement.Geometry{Size: 4 << 20}, Import: true})
	r.must(err)
	return v.ID
}

func cloneB(r *rig) { r.must(r.clone(r.t.Context(), "a", "b")) }

// salvageCases start with the snapshot a@s, which is 1@1. held is the state of the survivor, or nil if there is none.
var salvageCases = map[string]struct {
	history     func(*rig)
	held        snapshots.Inventory
	steps, lost []string
}{
	"no survivor": {
		history: func(r *rig) {
			cloneB(r)
			r.must(r.take("b", "s"))
			_, err := r.Trash.Delete(r.t.Context(), DeleteRequest{Name: "b", WithSnapshots: true})
			r.must(err)
		},
		steps: []string{"lose 1@1", "lose 1 as 1", "lose 2@3", "lose 2 as 2"}, lost: []string{"a", "a@1", "b", "b@3"},
	},
	"up to date": {
		history: func(r *rig) { cloneB(r); r.must(r.rollback(r.t.Context(), "one")) },
		held:    snapshots.Inventory{1: {1: rebased(kept(1, 4), 5, first)}, 2: {1: rebased(kept(), 2, first)}},
	},
	"missed the end of a write barrier": {
		history: func(*rig) {}, held: snapshots.Inventory{1: {1: {Last: 1, Versions: map[uint64]snapshots.VersionState{1: {}}}}},
		steps: []string{"keep 1@1"},
	},
	"missed a snapshot and its clone": {
		history: cloneB, held: snapshots.Inventory{},
		steps: []string{"lose 1@1", "rebase 2 as 2 to 1@1"}, lost: []string{"a@1", "b"},
	},
	"missed a clone and the deletion of its snapshot": {
		history: func(r *rig) { cloneB(r); r.dropSnapshot("a", "s") }, held: snapshots.Inventory{1: {1: kept(1)}},
		steps: []string{"rebase 2 as 2 to 1@1", "drop 1@1"},
	},
	"missed a clone whose snapshot is gone": {
		history: func(r *rig) { cloneB(r); r.dropSnapshot("a", "s") }, held: snapshots.Inventory{},
		steps: []string{"lose 2 as 2"}, lost: []string{"b"},
	},
	"missed a rollback between snapshots": {
		history: func(r *rig) { r.must(errors.Join(r.rollback(r.t.Context(), "one"), r.take("a", "t"))) }, held: snapshots.Inventory{1: {1: kept(1)}},
		steps: []string{"lose 1@3", "rebase 1 as 4 to 1@1", "lose 1@5"}, lost: []string{"a@3", "a@5"},
	},
	"missed a clone and its flatten": {
		history: func(r *rig) { cloneB(r); r.flatten("b") }, held: snapshots.Inventory{1: {1: kept(1)}},
		steps: []string{"lose 2 as 2"}, lost: []string{"b"},
	},
	"missed an import": {
		history: func(r *rig) { r.must(r.Clones.Imports.Finish(r.t.Context(), r.importVolume("b"))) }, held: snapshots.Inventory{1: {1: kept(1)}},
		steps: []string{"lose 2 as 1"}, lost: []string{"b"},
	},
	"saw an import": {
		history: func(r *rig) { r.must(r.Clones.Imports.Finish(r.t.Context(), r.importVolume("b"))) },
		held:    snapshots.Inventory{1: {1: kept(1)}, 2: {1: {Last: 1}}},
	},
}

// TestSalvagedData: the copyset gets exactly the steps that it missed, although each of them fails once and the next
// term has to continue. A reconciliation afterwards finds nothing to correct.
func TestSalvagedData(t *testing.T) {
	t.Parallel()
	for name, c := range salvageCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				c.history(r)
				inv := snapshots.Inventory{}
				for id, states := range c.held {
					inv[id] = states
				}
				r.hold(heldData{inv: inv})
				r.requests()
				for _, step := range c.steps {
					r.fail(step)
					r.refused("it fails")(r.salvageData(c.held == nil))
					r.term()
				}
				r.fail("")
				r.must(errors.Join(r.salvageData(c.held == nil), r.salvageData(c.held == nil)))
				got := slices.DeleteFunc(r.requests(), func(s string) bool { return s[:4] == "rais" })
				if lost := r.withLostBlocks(); !slices.Equal(got, c.steps) || !slices.Equal(lost, c.lost) {
					t.Fatalf("steps %q and lost %q, want %q and %q", got, lost, c.steps, c.lost)
				}
				listed := r.listed("a")
				r.restored(heldData{inv: inv})
				r.reconciled()
				r.changes()
				if lost := r.withLostBlocks(); !slices.Equal(lost, c.lost) || r.listed("a") != listed {
					t.Errorf("after a restore: lost %q and snapshots %q, want %q and %q", lost, r.listed("a"), c.lost, listed)
				}
			})
		})
	}
}

// TestSalvageRepeatsFlatten: a survivor that still has the base copies all of it before the DETACH.
func TestSalvageRepeatsFlatten(t *testing.T) {
	t.Parallel()
	for name, history := range map[string]func(*rig){
		"finished": func(r *rig) { r.flatten("b") },
		"detaching": func(r *rig) {
			r.stuck("detach", func(ctx context.Context) error { _, err := r.Clones.Flatten(ctx, "b", false, nil); return err })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				cloneB(r)
				history(r)
				r.hold(heldData{inv: snapshots.Inventory{1: {1: kept(1)}, 2: {1: rebased(kept(), 2, first)}}})
				r.requests()
				r.must(r.salvageData(false))
				r.fail("")
				r.reconciled()
				r.changes("detach 2 of 2", "fill 2048+1024", "fill 4+16")
			})
		})
	}
}

// TestWorkAfterSalvage: a waiting clone and flatten finish in a copyset without a survivor, and an import fails.
func TestWorkAfterSalvage(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		cloneB(r)
		r.stuck("fill", func(ctx context.Context) error { _, err := r.Clones.Flatten(ctx, "b", false, nil); return err })
		imported := r.importVolume("c")
		r.must(r.salvageData(true))
		r.reconciled()
		r.refused("was salvaged during the import")(r.Clones.Imports.Finish(ctx, imported))
		r.must(r.clone(ctx, "a", "d"))
		r.must(r.take("d", "s"))
		if got := r.withLostBlocks(); len(got) != 6 || !slices.Contains(got, "d") || len(r.volume("b").Clone.Bases()) > 0 {
			t.Errorf("lost %q, flattened %+v", got, r.volume("b").Clone)
		}
	})
}

// TestRestoreFromBeforeSalvage: the reconciliation finds the lost blocks, keeps the snapshots, and does not take a
// salvaged copyset for one that a rollback has yet to reach.
func TestRestoreFromBeforeSalvage(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		lost := snapshots.VersionState{Kept: true, Lost: true, Missed: true}
		states := snapshots.CopysetStates{
			1: {Last: 4, Lost: true, Versions: map[uint64]snapshots.VersionState{1: lost, 3: lost}},
			2: rebased(kept(1, 3), 4, layout.Base{}),
		}
		r.restored(heldData{inv: snapshots.Inventory{1: states}})
		r.reconciled()
		r.changes()
		if got := r.withLostBlocks(); !slices.Equal(got, []string{"a", "a@1", "a@3"}) || r.listed("a") != "s ready, recovered-3 ready, " {
			t.Errorf("lost %q, snapshots %q", got, r.listed("a"))
		}
	})
}

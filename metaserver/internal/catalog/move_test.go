package catalog

import (
	"errors"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestSwitchAfterChanges changes a volume after its last version was planned. The new copy may lack that change, so only
// an unchanged volume switches.
func TestSwitchAfterChanges(t *testing.T) {
	for name, change := range map[string]func(*rig, *VolumeRecord) error{
		"nothing":    func(*rig, *VolumeRecord) error { return nil },
		"a resize":   func(r *rig, _ *VolumeRecord) error { return errorOf(r.Volumes.Resize(r.t.Context(), "a", 5<<20)) },
		"a snapshot": func(r *rig, _ *VolumeRecord) error { return r.take("a", "late") },
		"a revocation": func(r *rig, v *VolumeRecord) error {
			return r.w.Update(r.t.Context(), func(x *metastore.Tx) error {
				r.Volumes.put(x, r.Access.nextRights(v.ID))
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				ctx := t.Context()
				v, err := r.Moves.Start(ctx, &MoveRequest{Name: "a"})
				r.must(err)
				id := v.Move.ID
				r.must(r.Moves.BeginStep(ctx, id, 0))
				r.must(r.Moves.Advance(ctx, id, func(m *Move) { m.From, m.To = m.To, 0 }))
				r.must(r.Moves.BeginStep(ctx, id, 0))
				r.must(change(r, v))
				err = r.Moves.Switch(ctx, id, v.Access, 0)
				r.term()
				now, findErr := r.Volumes.Find("a")
				r.must(findErr)
				if name != "nothing" {
					if !errors.As(err, new(*MoveWaitError)) || now.CopyID() != v.ID {
						t.Errorf("the volume has the copy %d: %v", now.CopyID(), err)
					}
					return
				}
				r.must(err)
				_, s, _, err := r.Snapshots.Show("a", "s")
				r.must(err)
				if now.CopyID() != id || s.CopyID() != id {
					t.Errorf("in the next term the volume has the copy %d and its snapshot %d, want %d", now.CopyID(), s.CopyID(), id)
				}
			})
		})
	}
}

// TestAttachEndsNoMove: gateways attach before the metadata is known to be current. The copy of a move that seems to be
// running may then be in use, so only the mover may delete it.
func TestAttachEndsNoMove(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		v, err := r.Moves.Start(t.Context(), &MoveRequest{Name: "a"})
		r.must(err)
		r.diskFull.Store(true)
		r.Moves.MakeWay(t.Context(), v.ID)

		r.must(errorOf(r.Moves.Get(v.Move.ID)))
		conflict := r.Moves.SpaceConflict(v.Move.ID, func(layout.VolumeID) bool { return false })
		if !strings.Contains(conflict, "hosts are logged in") {
			t.Errorf("the mover is told %q", conflict)
		}
	})
}

// TestGiveUpWaitsForCopysets: the new copy is not deleted while its copysets may know of a switch that the metadata lacks.
func TestGiveUpWaitsForCopysets(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		v, err := r.Moves.Start(t.Context(), &MoveRequest{Name: "a"})
		r.must(err)
		unreported := map[layout.CopysetID]bool{v.Move.Copysets[0]: true}
		r.Catalog.o.Unreported = func() map[layout.CopysetID]bool { return unreported }

		err = r.Moves.GiveUp(t.Context(), v.Move.ID, "no space")
		if !errors.As(err, new(*MoveWaitError)) {
			t.Fatalf("before the reports: %v", err)
		}
		r.must(errorOf(r.Moves.Get(v.Move.ID)))

		clear(unreported)
		r.must(r.Moves.GiveUp(t.Context(), v.Move.ID, "no space"))
		_, err = r.Moves.Get(v.Move.ID)
		if !errors.Is(err, ErrMoveEnded) {
			t.Errorf("after the reports: %v", err)
		}
	})
}

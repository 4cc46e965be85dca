package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	groupIQN = "iqn.2026-11.com.example:group"
	hostIQN  = "iqn.2026-11.com.example:host"
)

// unsalvaged is the Topology of a rig.
type unsalvaged struct{}

func (unsalvaged) CopysetIDs() []layout.CopysetID            { return nil }
func (unsalvaged) WithStrays(string) layout.ChunkserverID    { return 0 }
func (unsalvaged) LastSalvage() uint64                       { return 0 }
func (unsalvaged) SalvageOf(layout.CopysetID) (uint64, bool) { return 0, true }

// newMappedRig returns a rig with the volume b at LUN 0 of a target with one host, and the unmapped volume c.
func newMappedRig(t *testing.T) *rig {
	r := newRig(t)
	ctx := t.Context()
	for _, name := range []string{"b", "c"} {
		_, err := r.Volumes.Create(ctx, VolumeSpec{Name: name, Geometry: placement.Geometry{Size: 1 << 20}})
		r.must(err)
	}
	_, errCreate := r.Targets.Create(ctx, groupIQN, "")
	_, errAllow := r.Targets.Allow(ctx, groupIQN, Grant{Name: hostIQN, Replace: true}, Consent{})
	_, errMap := r.Targets.MapLUN(ctx, groupIQN, 0, "b", MapOptions{})
	r.must(errors.Join(errCreate, errAllow, errMap))
	return r
}

// description returns what the Describer would send for a volume now.
func (r *rig) description(id layout.VolumeID) *Description {
	r.w.RLock()
	defer r.w.RUnlock()
	d := r.describe(r.Volumes.any(id))[0]
	d.Stamp = r.Describer.stamp()
	r.Describer.stamped()
	return d
}

// reported returns the report of a copyset that has these descriptions, and enforces more generations than they have.
func (r *rig) reported(more layout.AccessGeneration, descriptions ...*Description) heldData {
	inv := snapshots.Inventory{1: {1: kept(1)}}
	for _, d := range descriptions {
		data, err := json.Marshal(d)
		r.must(err)
		inv[d.Volume.ID] = snapshots.CopysetStates{1: {Access: d.Volume.Access + more, Description: data, Described: d.Stamp}}
	}
	return heldData{inv: inv}
}

// summary returns the names, LUNs and hosts in the catalog, without the volume a.
func (r *rig) summary() string {
	var parts []string
	view := r.View()
	for _, v := range slices.Concat(view.Volumes, view.Trash) {
		if v.ID != 1 {
			parts = append(parts, fmt.Sprintf("%d=%s%s", v.ID, v.Name, map[bool]string{true: "(trash)"}[v.Trash != nil]))
		}
	}
	for _, t := range view.Targets {
		for _, l := range t.LUNs {
			parts = append(parts, fmt.Sprintf("lun%d=%d", l.LUN, l.Volume))
		}
		for _, g := range t.Grants {
			parts = append(parts, strings.TrimPrefix(g.Name, "iqn.2026-11.com.example:"))
		}
	}
	slices.Sort(parts)
	return strings.Join(parts, " ")
}

// dropStamps gives the catalog old records, which have no stamps.
func (r *rig) dropStamps() {
	r.must(r.w.Update(r.t.Context(), func(x *metastore.Tx) error {
		for old := range r.Volumes.all() {
			v := new(*old)
			v.Stamps = VolumeStamps{}
			r.Volumes.write(x, v)
		}
		t := r.Targets.get(groupIQN).clone()
		for i := range t.LUNs {
			t.LUNs[i].Changed = Stamp{}
		}
		x.Put(targetTable, t.IQN, t)
		return nil
	}))
}

// TestAdoptionInAnyOrder: stale and current descriptions of two volumes, which have swapped their names and a LUN, give the
// same result in each order.
func TestAdoptionInAnyOrder(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"0123", "3210", "2301", "1032", "3021", "1203"} {
		simnet.Test(t, func(t *testing.T) {
			r := newMappedRig(t)
			later := func(id layout.VolumeID, name string, revocations layout.AccessGeneration, hosts ...string) *Description {
				d := r.description(id)
				d.Volume.Name = name
				d.Volume.Access += revocations
				d.LUNs = nil
				if len(hosts) > 0 {
					d.LUNs = []DescribedLUN{{Target: groupIQN}}
					for _, host := range hosts {
						d.LUNs[0].Grants = append(d.LUNs[0].Grants, SealedGrant{Name: hostIQN + host})
					}
				}
				return d
			}
			found := []*Description{later(2, "b", 1, "1"), later(3, "d", 0, "1", "2"), later(2, "c", 2), later(3, "b", 1, "2")}
			r.frozen = true
			r.restored(heldData{silent: errors.New("it is down")})
			for _, i := range order {
				r.must(r.adopt(t.Context(), found[i-'0']))
			}
			for _, newest := range found[2:] { // as the reconciliation does
				r.must(r.adopt(t.Context(), newest))
			}
			if got, want := r.summary(), "2=c 3=b host2 lun0=3"; got != want {
				t.Errorf("order %s gives %q, want %q", order, got, want)
			}
		})
	}
}

// TestStaleDescription: a description that has missed changes undoes none of them.
func TestStaleDescription(t *testing.T) {
	t.Parallel()
	for _, stamped := range []bool{true, false} {
		simnet.Test(t, func(t *testing.T) {
			r := newMappedRig(t)
			ctx := t.Context()
			b, c := r.description(2), r.description(3)
			_, _, errUnmap := r.Targets.UnmapLUN(ctx, groupIQN, 0)
			_, errDelete := r.Trash.Delete(ctx, DeleteRequest{Name: "b"})
			_, errMap := r.Targets.MapLUN(ctx, groupIQN, 0, "c", MapOptions{Reuse: true})
			r.must(errors.Join(errUnmap, errDelete, errMap))
			if !stamped {
				r.dropStamps()
			} else {
				_, errRename := r.Volumes.Rename(ctx, "c", "b")
				_, errAllow := r.Targets.Allow(ctx, groupIQN, Grant{Name: hostIQN + "2", Replace: true}, Consent{})
				r.must(errors.Join(errRename, errAllow))
			}
			want := r.summary()
			r.restored(r.reported(0, b, c))
			r.reconciled()
			if got := r.summary(); got != want {
				t.Errorf("stamped %v: the metadata has become %q, and was %q", stamped, got, want)
			}
		})
	}
}

// TestUndescribedRevocation: a volume waits for an administrator exactly if a copyset has a later access generation than
// its description. It does not matter when that copyset responds.
func TestUndescribedRevocation(t *testing.T) {
	t.Parallel()
	for _, late := range []bool{false, true} {
		for _, missed := range []layout.AccessGeneration{0, 1} {
			simnet.Test(t, func(t *testing.T) {
				r := newMappedRig(t)
				ctx := t.Context()
				_, err := r.Trash.Delete(ctx, DeleteRequest{Name: "c"})
				r.must(err)
				b := r.description(2)
				b.Volume.Access++ // as after a rollback
				held := r.reported(missed, b, r.description(3))
				if late {
					r.restored(heldData{silent: errors.New("it is down")})
					r.hold(held)
				} else {
					r.restored(held)
				}
				r.reconciled()

				r.o.Store.Uptime.AtLeast(r.o.Store.Uptime.Now() + restoreGrace)
				r.must(r.Trash.empty(ctx))
				waits, kept := r.volume("b").AwaitsAcceptance(), len(r.View().Trash) == 1
				if unknown := missed > 0; waits != unknown || kept != unknown {
					t.Errorf("late %v, missed %d: the volume waits: %v; the deleted one is kept: %v", late, missed, waits, kept)
				}
			})
		}
	}
}

// TestOmittedLUN: a LUN that has not fitted into a description is not taken for unmapped.
func TestOmittedLUN(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newMappedRig(t)
		b := r.description(2)
		b.Volume.Access++
		b.LUNs, b.LUNsOmitted = nil, true
		want := r.summary()
		r.restored(r.reported(0, b))
		r.reconciled()
		if got := r.summary(); got != want || !r.volume("b").AwaitsAcceptance() {
			t.Errorf("the metadata is %q, with the volume %+v", got, r.volume("b"))
		}
	})
}

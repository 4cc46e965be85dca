package catalog

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// preload changes the catalog in memory only, because storing a limit's worth of records takes too long.
func (r *rig) preload(f func()) {
	r.must(r.w.Update(r.t.Context(), func(x *metastore.Tx) error {
		x.Apply(f)
		return nil
	}))
}

// preloadVolumes adds n volumes to memory. complete may change each of them first.
func (r *rig) preloadVolumes(prefix string, n int, complete func(*VolumeRecord)) {
	model := r.volume("a")
	r.preload(func() {
		for i := range n {
			v := *model
			v.ID = layout.VolumeID(1000 + i)
			v.Name = fmt.Sprintf("%s%06d", prefix, i)
			copy(v.NAA[:], v.Name)
			complete(&v)
			r.Volumes.sortLocked(nil, &v)
			r.Volumes.setLocked(&v)
		}
	})
}

func (r *rig) createSmall(name string) error {
	_, err := r.Volumes.Create(r.t.Context(), VolumeSpec{Name: name, Geometry: placement.Geometry{Size: 4096}})
	return err
}

func hostRequest(volume, host string) *BindRequest {
	name := "iqn.2026-11.com.example:" + host
	return &BindRequest{Volume: volume, Host: name, Shared: true, Grant: Grant{Name: name}}
}

// TestShares: owners that take all they can, one after the other, each leave a tenth of what they found.
func TestShares(t *testing.T) {
	cat := &Catalog{o: Options{Owners: func() []string { return []string{"k", "k1-", "k2-"} }}}
	u := Usage{Max: 10_000}
	held := map[string]int{}
	for _, c := range []struct {
		name, owner string
		want        int
	}{{"k1-v", "k1-", 9000}, {"k2-v", "k2-", 900}, {"k1-w", "k1-", 9000}, {"other", "", 100}} {
		for u.Used < u.Max && cat.CheckShare(c.name, u, func(prefix string) int { return held[prefix] }) == nil {
			held[c.owner]++
			u.Used++
		}
		if held[c.owner] != c.want {
			t.Errorf("the owner of %s has %d, want %d", c.name, held[c.owner], c.want)
		}
	}
}

// TestShareOfEachLimit: an owner is refused at nine tenths of each limit, and another one is not.
func TestShareOfEachLimit(t *testing.T) {
	t.Parallel()
	bind := func(r *rig, volume string) error {
		_, err := r.Targets.Bind(r.t.Context(), hostRequest(volume, "h"))
		return err
	}
	attach := func(r *rig, volume string) error {
		r.must(bind(r, volume))
		v := r.volume(volume)
		number := r.Targets.get(v.BindingTarget()).Grants[0].Binding.Number
		_, _, err := r.Attachments.Attach(r.t.Context(), 1, v.ID, hostRequest(volume, "h").Host, number, 0, 0)
		return err
	}
	attached := func(volumes, each int, shared bool) func(*rig) {
		return func(r *rig) {
			r.preloadVolumes("a", volumes, func(v *VolumeRecord) {
				for i := range each {
					id := layout.InitiatorID(1000 + i)
					if !shared {
						id += layout.InitiatorID(v.ID) * 10_000
						r.Attachments.mu.initiators[fmt.Sprint(id)] = id
					}
					r.Attachments.setLocked(&Attachment{Volume: v.ID, InitiatorID: id})
				}
			})
		}
	}
	for what, c := range map[string]struct {
		fill func(*rig)
		take func(r *rig, volume string) error
	}{
		"90000 volumes": {
			func(r *rig) { r.preloadVolumes("a", 90_000-1, func(*VolumeRecord) {}) },
			func(r *rig, volume string) error { return r.createSmall(volume + "-new") },
		},
		"9000 targets": {
			func(r *rig) {
				r.preloadVolumes("a", 9000, func(v *VolumeRecord) {
					r.Targets.setLocked(v.BindingTarget(), &TargetRecord{IQN: v.BindingTarget(), LUNs: []LUN{{Volume: v.ID}}})
				})
			},
			bind,
		},
		"450000 attachments":     {attached(450, 1000, true), attach},
		"90000 known initiators": {attached(90, 1000, false), attach},
	} {
		t.Run(what, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.must(r.createSmall("b"))
				c.fill(r)
				r.refused(`the prefix "a" has ` + what)(c.take(r, "a"))
				r.must(c.take(r, "b"))
			})
		})
	}
}

// TestFullTrash: the owner who fills the trash loses volumes, although those of the others are older.
func TestFullTrash(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		for _, name := range []string{"b-db", "unowned"} {
			r.must(r.createSmall(name))
			_, err := r.Trash.Delete(t.Context(), DeleteRequest{Name: name})
			r.must(err)
		}
		r.preloadVolumes("a", 10_100, func(v *VolumeRecord) { v.Trash = &TrashEntry{Until: 2 * time.Hour} })
		var due []*VolumeRecord
		r.must(r.w.Update(t.Context(), func(*metastore.Tx) error {
			due = r.Trash.due(nil, true) // without holdings, because the rig's disk is always nearly full
			return nil
		}))
		if len(due) != 102 || due[0].Name != "a000000" || due[101].Name != "a000101" {
			t.Errorf("these volumes are due: %v", IDs(due))
		}
	})
}

// TestScopeText: at the limit, a limited user can add no label or binding, but can do everything else.
func TestScopeText(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := r.within(0)
		_, err := r.Targets.Bind(ctx, hostRequest("a", "first"))
		r.must(err)
		labels := map[string]string{"k": strings.Repeat("v", 1<<20-1)}
		r.preloadVolumes("a", scopeTextMax>>20, func(v *VolumeRecord) {
			v.Labels = labels
			v.Trash = &TrashEntry{Until: time.Hour}
		})
		full := r.refused("have reached the limit of 24MiB")
		labeled := VolumeSpec{Name: "a-new", Geometry: placement.Geometry{Size: 4096}, Labels: map[string]string{"k": "v"}}
		full(r.Volumes.Create(ctx, labeled))
		full(r.Targets.Bind(ctx, hostRequest("a", "second")))
		_, err = r.Targets.Bind(ctx, hostRequest("a", "first"))
		r.must(err)
		_, err = r.Volumes.Resize(ctx, "a", 8<<20)
		r.must(err)
		_, err = r.Volumes.Create(t.Context(), labeled)
		r.must(err)
	})
}

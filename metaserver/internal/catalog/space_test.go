package catalog

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestFlattenWaitsForSpace: a flatten copies nothing while the inherited data does not fit, and finishes once it does.
func TestFlattenWaitsForSpace(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.must(r.clone(ctx, "a", "b"))
		r.requests()
		const inherited = 1<<20 + 8<<10
		r.free.Store(new(uint64(inherited - 1)))
		id, err := r.Clones.Flatten(ctx, "b", false, nil)
		r.must(err)
		r.until(func() bool {
			return strings.Contains(r.Clones.Errors()[id], "chunkserver 1 lacks")
		})
		r.asked()
		r.free.Store(new(uint64(inherited)))
		r.until(func() bool { return r.volume("b").Clone.Work.Kind == "" })
	})
}

// TestStoredCopyPurged: what purging the trash frees of a volume, and which volumes that takes. The volume has 1000 bytes
// that only its content has, and other bytes in the versions 1 and 2.
func TestStoredCopyPurged(t *testing.T) {
	count := &snapshots.SpaceCount{
		Space: map[uint64]snapshots.Space{1: {}, 2: {}},
		Lifetimes: map[snapshots.Lifetime]uint64{
			{First: 1, Last: 1}: 1, {First: 1, Last: 2}: 2, {First: 2, Last: 2}: 4, {First: 1, Last: snapshots.Content}: 8, {First: 2, Last: snapshots.Content}: 16,
		},
	}
	trashed := func(id layout.VolumeID) *VolumeRecord { return &VolumeRecord{ID: id, Trash: &TrashEntry{}} }
	live := []Dependent{{Volume: &VolumeRecord{ID: 2}}}
	clone := []Dependent{{Volume: trashed(3)}}
	second := []*snapshots.Record{{Cut: 2}}
	both := []*snapshots.Record{{Cut: 1}, {Cut: 2}}
	for _, test := range []struct {
		name   string
		stored StoredCopy
		bytes  uint64
		purged []layout.VolumeID
	}{
		{"in the trash", StoredCopy{Record: trashed(1), Snapshots: both}, 1031, []layout.VolumeID{1}},
		{"with its clone", StoredCopy{Record: trashed(1), Snapshots: both, Dependents: map[uint64][]Dependent{1: clone}}, 1031, []layout.VolumeID{1, 3}},
		{"a live clone", StoredCopy{Record: trashed(1), Snapshots: both, Dependents: map[uint64][]Dependent{1: live}}, 1020, []layout.VolumeID{1}},
		{"both clones", StoredCopy{Record: trashed(1), Snapshots: both, Dependents: map[uint64][]Dependent{2: slices.Concat(live, clone)}}, 1001, []layout.VolumeID{1}},
		{"gone", StoredCopy{Dependents: map[uint64][]Dependent{1: clone, 2: clone}}, 7, []layout.VolumeID{3}},
		{"gone, and needed", StoredCopy{Dependents: map[uint64][]Dependent{1: live, 2: live}}, 0, nil},
		{"a deleted snapshot", StoredCopy{Record: &VolumeRecord{ID: 1}, Snapshots: second, Dependents: map[uint64][]Dependent{1: clone}}, 1, []layout.VolumeID{3}},
		{"an existing snapshot", StoredCopy{Record: &VolumeRecord{ID: 1}, Snapshots: both, Dependents: map[uint64][]Dependent{1: clone}}, 0, nil},
	} {
		sc := test.stored
		sc.Kept = 7
		if sc.Record != nil {
			sc.Content = 1024
		}
		deleted, volumes := sc.Purged(purgeable)
		bytes, _ := sc.Freed(deleted, func(*StoredCopy) *snapshots.SpaceCount { return count })
		var purged []layout.VolumeID
		for _, v := range volumes {
			purged = append(purged, v.ID)
		}
		if bytes != test.bytes || !slices.Equal(purged, test.purged) {
			t.Errorf("%s: purging %v frees %d bytes, want %v and %d", test.name, purged, bytes, test.purged, test.bytes)
		}
	}
}

// TestTrashOnFullDisk: a volume stays in the trash while a live clone may need all its data, and goes with that clone.
func TestTrashOnFullDisk(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := t.Context()
		r.must(r.clone(ctx, "a", "b"))
		_, err := r.Trash.Delete(ctx, DeleteRequest{Name: "a", WithSnapshots: true})
		r.must(errors.Join(err, r.Trash.empty(ctx)))
		if len(r.View().Trash) != 1 || !r.Trash.PurgePossible(1) {
			t.Fatal("a volume was purged, or given up on, before its snapshot was counted")
		}
		_, err = r.Trash.Delete(ctx, DeleteRequest{Name: "b"})
		r.must(errors.Join(err, r.Trash.empty(ctx)))
		if len(r.View().Trash) != 0 || !r.Trash.PurgePossible(1) {
			t.Fatal("the volume and its clone are not being purged")
		}
	})
}

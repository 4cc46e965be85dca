package catalog

import (
	"errors"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestCopiesOfAVolume(t *testing.T) {
	live := snapshots.CopysetState{Access: 1}
	deleted := snapshots.CopysetState{Access: layout.DeletedAccess}
	to := func(next layout.VolumeID, s snapshots.CopysetState) snapshots.CopysetState {
		s.Successor = next
		return s
	}
	for _, c := range []struct {
		name  string
		inv   snapshots.Inventory
		named layout.VolumeID
		want  []layout.VolumeID
	}{
		{"still copying", snapshots.Inventory{1: {1: live, 2: live}, 5: {3: live}}, 0, []layout.VolumeID{1}},
		{"sealed in part", snapshots.Inventory{1: {1: to(5, live), 2: live}, 5: {3: live}}, 0, []layout.VolumeID{1}},
		{"sealed everywhere", snapshots.Inventory{1: {1: to(5, live), 2: to(5, live)}, 5: {3: live}}, 0, []layout.VolumeID{1, 5}},
		{"sealed wherever a copyset responds", snapshots.Inventory{1: {9: to(5, live)}, 5: {3: live}}, 0, []layout.VolumeID{1}},
		{"canceled while sealed", snapshots.Inventory{1: {1: to(5, live), 2: to(5, live)}, 5: {3: deleted}}, 0, []layout.VolumeID{1}},
		{"deleted, and salvaged since", snapshots.Inventory{1: {1: to(5, deleted), 2: deleted}, 5: {3: live}}, 0, []layout.VolumeID{1, 5}},
		{"deleted by its user", snapshots.Inventory{1: {1: deleted}, 5: {3: live}}, 0, []layout.VolumeID{1}},
		{"moved twice", snapshots.Inventory{1: {1: to(5, live)}, 5: {3: to(8, deleted)}, 8: {1: live}}, 0, []layout.VolumeID{1, 5, 8}},
		{"the old pool is gone", snapshots.Inventory{8: {3: live}}, 8, []layout.VolumeID{1, 8}},
		{"a pool in between is gone", snapshots.Inventory{1: {1: to(5, deleted)}, 8: {1: live}}, 8, []layout.VolumeID{1, 5, 8}},
	} {
		s := newSurvey()
		s.inv = c.inv
		s.settled[1] = true
		s.all = &allPools{pools: map[layout.CopysetID]string{9: "silent"}, errors: map[string]error{"silent": errors.New("a copyset is not responding")}}
		s.latest[1] = c.named
		if got := s.copies(&VolumeRecord{ID: 1}); !slices.Equal(got, c.want) {
			t.Errorf("%s: the copies are %v, want %v", c.name, got, c.want)
		}
	}
}

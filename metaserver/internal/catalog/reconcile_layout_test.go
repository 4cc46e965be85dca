package catalog

import (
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
	partial, inUse := map[layout.VolumeID]bool{5: true}, map[layout.VolumeID]bool{8: false}
	for _, c := range []struct {
		name string
		inv  snapshots.Inventory
		// described has the copies with a description, and whether it is partial.
		described map[layout.VolumeID]bool
		want      layout.VolumeID
		waits     bool
	}{
		{"still copying", snapshots.Inventory{1: {1: live, 2: live}, 5: {3: live}}, partial, 1, false},
		{"sealed in part", snapshots.Inventory{1: {1: to(5, live), 2: live}, 5: {3: live}}, partial, 1, false},
		{"sealed everywhere", snapshots.Inventory{1: {1: to(5, live), 2: to(5, live)}, 5: {3: live}}, partial, 5, false},
		{"sealed wherever a copyset responds", snapshots.Inventory{1: {1: to(5, live)}, 5: {3: live}}, partial, 1, true},
		{"sealed, and the new copy does not respond", snapshots.Inventory{1: {1: to(5, live), 2: to(5, live)}}, partial, 1, true},
		{"canceled while sealed", snapshots.Inventory{1: {1: to(5, live), 2: to(5, live)}, 5: {3: deleted}}, nil, 1, false},
		{"deleted, and salvaged since", snapshots.Inventory{1: {1: to(5, deleted), 2: deleted}, 5: {3: live}}, partial, 5, false},
		{"deleted by its user", snapshots.Inventory{1: {1: deleted}, 5: {3: live}}, partial, 1, false},
		{"moved, and deleted", snapshots.Inventory{1: {1: to(5, deleted)}, 5: {3: deleted}}, nil, 5, false},
		{"moved to an unknown layout", snapshots.Inventory{1: {1: to(5, deleted)}, 5: {3: live}}, nil, 1, true},
		{"moved twice", snapshots.Inventory{1: {1: to(5, live), 2: to(5, live)}, 5: {3: to(8, deleted)}, 8: {3: live}}, inUse, 8, false},
		{"the old pool is gone", snapshots.Inventory{8: {3: live}}, inUse, 8, false},
		{"a pool in between is gone", snapshots.Inventory{1: {1: to(5, deleted)}, 8: {3: live}}, inUse, 8, false},
	} {
		record := func(id layout.VolumeID, copysets ...layout.CopysetID) *VolumeRecord {
			return &VolumeRecord{ID: 1, Copy: id, ChunkSize: 4096, Size: 8192, Ranges: []layout.Range{{Chunks: 2, Copysets: copysets}}}
		}
		s := newSurvey()
		s.inv = c.inv
		s.settled[1] = true
		s.pools = map[string]error{"": nil}
		s.readDescriptions()
		for _, states := range c.inv {
			for copyset := range states {
				s.replied[copyset] = true
			}
		}
		for id, partial := range c.described {
			s.described[id] = &Description{Volume: record(id, 3), Partial: partial}
			s.copies[1] = append(s.copies[1], id)
		}

		v := record(0, 1, 2)
		err := s.follow(v)
		if v.CopyID() != c.want || (err != nil) != c.waits {
			t.Errorf("%s: copy %d and the error %v, want copy %d", c.name, v.CopyID(), err, c.want)
		}
	}
}

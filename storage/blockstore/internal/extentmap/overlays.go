package extentmap

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Overlays are all overlays that are not in the index, oldest first.
type Overlays []*Overlay

// Changes has the changes that an index does not have yet.
type Changes struct {
	// Leaves are newer than those in the index; an empty one is not there.
	Leaves map[extent.LeafID]*extent.Leaf
	// Void are the deleted volumes, whose leaves in the index do not count.
	Void map[layout.VolumeID]struct{}
}

// Changes returns the changes of a volume, or of all (nil).
func (all Overlays) Changes(only *layout.VolumeID) Changes {
	c := Changes{Leaves: make(map[extent.LeafID]*extent.Leaf), Void: make(map[layout.VolumeID]struct{})}
	for i := len(all) - 1; i >= 0; i-- { // the newest counts
		for id, l := range all[i].Leaves {
			if only != nil && id.Chunk.Volume != *only {
				continue
			}
			_, void := c.Void[id.Chunk.Volume]
			if _, newer := c.Leaves[id]; !void && !newer {
				c.Leaves[id] = l
			}
		}
		for v := range all[i].Void {
			c.Void[v] = struct{}{}
		}
	}
	return c
}

// Of returns the overlays that count for a volume; void says that the index does not count.
func (all Overlays) Of(v layout.VolumeID) (layers Overlays, void bool) {
	for i := len(all) - 1; i >= 0; i-- {
		if _, void = all[i].Void[v]; void {
			return all[i:], true
		}
	}
	return all, false
}

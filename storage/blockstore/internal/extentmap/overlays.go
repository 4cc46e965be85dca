package extentmap

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Overlays are all overlays that are not in the index, oldest first.
type Overlays []*Overlay

// Changes holds the changes that are not in the index yet.
type Changes struct {
	// Leaves are newer than those in the index. An empty one is deleted.
	Leaves map[extent.LeafID]*extent.Leaf
	// Void holds the deleted volumes, whose leaves in the index are obsolete.
	Void map[layout.VolumeID]struct{}
}

// Changes returns the changes of one volume, or of all volumes if only is nil.
func (all Overlays) Changes(only *layout.VolumeID) Changes {
	return all.ChangesOf(func(id layout.ChunkID) bool { return only == nil || id.Volume == *only })
}

// ChangesOf returns the changes of the chunks that are wanted.
func (all Overlays) ChangesOf(wanted func(layout.ChunkID) bool) Changes {
	c := Changes{Leaves: make(map[extent.LeafID]*extent.Leaf), Void: make(map[layout.VolumeID]struct{})}
	for i := len(all) - 1; i >= 0; i-- { // the newest wins
		for id, l := range all[i].Leaves {
			if !wanted(id.Chunk) {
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

// Of returns the overlays that apply to a volume. void means that its leaves in the index are obsolete.
func (all Overlays) Of(v layout.VolumeID) (layers Overlays, void bool) {
	for i := len(all) - 1; i >= 0; i-- {
		if _, void = all[i].Void[v]; void {
			return all[i:], true
		}
	}
	return all, false
}

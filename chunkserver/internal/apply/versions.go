package apply

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// versions implements copyset.Versions.
type versions struct{ blockstore.History }

// Take implements copyset.Versions.
func (v versions) Take(id layout.VolumeID, n uint64) error {
	if slices.Contains(v.Of(id), n) {
		return nil
	}
	return v.History.Take(id, n)
}

// Drop implements copyset.Versions.
func (v versions) Drop(id layout.VolumeID, n uint64) {
	_ = v.History.Drop(id, n) // it fails only for a version that is gone
}

// dropAgain drops the versions that the store has and the state has not. They were dropped and not swept before a
// restart, or before their image was made.
func dropAgain(st *copyset.State, h blockstore.History) {
	for id, live := range st.Versions() {
		for _, n := range h.Of(id) {
			if !slices.Contains(live, n) {
				versions{h}.Drop(id, n)
			}
		}
	}
}

// hold is the hold of a volume by a cut. since is when this replica got to know it.
type hold struct {
	cut   uint64
	since time.Duration
}

// publish lets other goroutines see the fences and holds of the state.
func publish(c *Content) {
	v := c.state.View()
	if v == c.view.Load() {
		return
	}
	var holds *map[layout.VolumeID]hold
	for id, n := range v.Holds() {
		if holds == nil {
			holds = &map[layout.VolumeID]hold{}
		}
		h := hold{n, c.ap.clock.Now()}
		if before := c.holds.Load(); before != nil && (*before)[id].cut == n {
			h = (*before)[id]
		}
		(*holds)[id] = h
	}
	c.holds.Store(holds)
	c.view.Store(v)
}

// Hold returns the cut that holds a volume, 0 for none, and for how long this replica has known that.
func (c *Content) Hold(id layout.VolumeID) (cut uint64, age time.Duration) {
	if holds := c.holds.Load(); holds != nil {
		if h, ok := (*holds)[id]; ok {
			return h.cut, c.ap.clock.Now() - h.since
		}
	}
	return 0, 0
}

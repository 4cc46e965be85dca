package apply

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// versions implements copyset.Versions.
type versions struct{ d *replicaData }

// Take implements copyset.Versions.
func (v versions) Take(id layout.VolumeID, n uint64) error {
	h := v.d.cs.History()
	if slices.Contains(h.Of(id), n) {
		return nil
	}
	if err := h.Take(id, n); err != nil {
		return err
	}
	v.d.capture(layout.Base{Volume: id, Version: n})
	return nil
}

// TakeLost implements copyset.Versions.
func (v versions) TakeLost(id layout.VolumeID, n uint64, base layout.Base) error {
	return v.d.cs.History().TakeLost(id, n, base)
}

// Rebase implements copyset.Versions.
func (v versions) Rebase(id layout.VolumeID, n uint64, base layout.Base) error {
	if err := v.d.cs.History().Rebase(id, n, base); err != nil {
		return err
	}
	v.d.rebased(id)
	return nil
}

// Fill implements copyset.Versions.
func (v versions) Fill(ch layout.ChunkID, off, length uint32) error {
	if err := v.d.guardAll(ch, off, length); err != nil {
		return err
	}
	return v.d.noteDamage(v.d.cs.History().FillSince(ch, off, length, max(v.d.loadedAt, v.d.rebasedAt[ch.Volume])), false)
}

// Supply implements copyset.Versions. A sideloaded payload is adopted if all its blocks are needed, and otherwise copied.
func (v versions) Supply(ch layout.ChunkID, off, length uint32, data []byte, crcs []uint32) error {
	cs := v.d.cs
	runs, err := cs.LostRuns(ch, off, length)
	if err != nil {
		return err
	}
	for _, r := range runs {
		from, to := r.Offset-off, r.Offset-off+r.Length
		switch {
		case len(data) == 0:
			err = cs.Discard(ch, r.Offset, r.Length)
		case r.Length == length:
			err = v.d.Write(ch, off, data, crcs)
		default:
			err = cs.Write(ch, r.Offset, data[from:to], crcs[from/layout.BlockSize:to/layout.BlockSize])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Detach implements copyset.Versions.
func (v versions) Detach(id layout.VolumeID) { v.d.cs.History().Detach(id) }

// Drop implements copyset.Versions.
func (v versions) Drop(id layout.VolumeID, n uint64) {
	_ = v.d.cs.History().Drop(id, n) // it fails only for a version that is gone
}

// dropAgain drops the versions that are in the store but not in the state. They were dropped but not yet swept at the
// time of a restart or a raft snapshot.
func dropAgain(st *copyset.State, d *replicaData) {
	for id, live := range st.Versions() {
		for _, n := range d.cs.History().Of(id) {
			if !slices.Contains(live, n) {
				versions{d}.Drop(id, n)
			}
		}
	}
}

// hold is a cut's hold on a volume. since is when this replica learned of it.
type hold struct {
	cut   uint64
	since time.Duration
}

// publish makes the state's fences and holds visible to other goroutines.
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

// Hold returns the cut that holds a volume, or 0, and how long this replica has known of the hold.
func (c *Content) Hold(id layout.VolumeID) (cut uint64, age time.Duration) {
	if holds := c.holds.Load(); holds != nil {
		if h, ok := (*holds)[id]; ok {
			return h.cut, c.ap.clock.Now() - h.since
		}
	}
	return 0, 0
}

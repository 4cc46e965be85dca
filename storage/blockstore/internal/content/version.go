package content

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TakeVersion records the volume's current content as version n. It returns extent.ErrRange unless n is greater than
// all earlier versions, including dropped ones. Owner only.
func (c *Content) TakeVersion(v layout.VolumeID, n uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.checkVersionLocked(v, n)
	if err == nil {
		c.mu.TakeVersion(v, n)
	}
	return err
}

// checkVersionLocked returns an error if a volume cannot get a version n.
func (c *Content) checkVersionLocked(v layout.VolumeID, n uint64) error {
	if c.mu.removed {
		return ErrRemoved
	}
	if have := c.mu.Versions[v]; n <= have.Last || n == extent.Now || len(have.Numbers) >= extent.VersionsMax {
		return fmt.Errorf("%w: cannot take version %d of volume %d, which has %d versions and last took version %d", extent.ErrRange, n, v, len(have.Numbers), have.Last)
	}
	return nil
}

// Versions returns the live versions of a volume, and all of them, including dropped ones that are not swept yet.
func (c *Content) Versions(v layout.VolumeID) (live, all extent.Versions) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.Live(v), c.mu.Versions[v]
}

// Kept describes the versions of a volume.
type Kept struct {
	// Versions is the number of live versions. Bytes is the space that only versions use, including dropped ones.
	Versions int
	Bytes    int64
	// Based reports whether the current content has a version as its base.
	Based bool
}

// Kept returns the volumes that have versions or a base, or nil if there are none.
func (c *Content) Kept() (all map[layout.VolumeID]Kept) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for v, n := range c.mu.Versions {
		if len(n.Numbers) == 0 && !n.Base.Is() {
			continue
		}
		if all == nil {
			all = map[layout.VolumeID]Kept{}
		}
		all[v] = Kept{Versions: len(c.mu.Live(v).Numbers), Bytes: c.mu.Kept[v] * layout.BlockSize, Based: n.Base.Is() && !n.Base.Lost()}
	}
	return all
}

// DropVersion marks a version for SweepVersions. It returns ErrNoVersion if the version is not live. Owner only.
func (c *Content) DropVersion(v layout.VolumeID, n uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch live := c.mu.Live(v); {
	case live.IsLost(n):
		c.mu.DropLost(v, n)
	case live.Has(n):
		c.mu.DropVersion(v, n)
	default:
		return noVersion(v, n)
	}
	return nil
}

func noVersion(v layout.VolumeID, n uint64) error {
	return fmt.Errorf("%w: %d of volume %d", ErrNoVersion, n, v)
}

// Unswept returns the volumes that have dropped versions, ascending.
func (c *Content) Unswept() []layout.VolumeID {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Sorted(maps.Keys(c.mu.Dropping))
}

// SweepVersions performs one step of deleting a volume's dropped versions, visiting about the given number of leaves.
// Owner only.
func (c *Content) SweepVersions(v layout.VolumeID, leaves int) error {
	c.mu.RLock()
	d := c.mu.Dropping[v]
	c.mu.RUnlock()
	if d == nil {
		return nil
	}
	chains, next, err := c.toSweep(v, d, leaves)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		return ErrRemoved
	}
	c.File.Retire(c.mu.SweepVersion(v, chains, next))
	return nil
}

// toSweep returns the chains of the next step of a sweep, and the place after them, or nil at the end. Owner only.
func (c *Content) toSweep(v layout.VolumeID, d *extentmap.Dropping, leaves int) (chains []extent.Chain, next *extent.LeafID, err error) {
	c.mu.RLock()
	listed := c.sweptLocked(v, d.Version)
	c.mu.RUnlock()
	w := c.walk(d.Next)
	if listed == nil {
		return w.take(leaves)
	}
	places, end, err := listed.Read(Step{First: extent.PlaceOf(d.Next), End: NoChunk, Places: leaves})
	if err != nil {
		return nil, nil, err
	}
	w.Restrict(places)
	chains, next, err = w.take(leaves)
	if next == nil && end != NoChunk {
		next = &extent.LeafID{Chunk: layout.ChunkID{Volume: v, Index: end}}
	}
	return chains, next, err
}

// walk returns a walk that starts at a place. Owner only.
func (c *Content) walk(from extent.LeafID) *Walk {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return newWalk(c.sourceLocked(from.Chunk.Volume), from)
}

// Moment is a consistent view of the maps. It is valid only within the function that receives it.
type Moment struct{ c *Content }

// Live returns the live versions of a volume.
func (m Moment) Live(v layout.VolumeID) extent.Versions { return m.c.mu.Live(v) }

// Blocks returns the number of blocks of a volume's current content, excluding inherited ones.
func (m Moment) Blocks(v layout.VolumeID) int64 { return m.c.mu.Map.Usage[v] }

// Bases returns a version and its bases, nearest first, or ErrNoVersion.
func (m Moment) Bases(b layout.Base) ([]layout.Base, error) { return m.c.basesLocked(b) }

// Walk returns a walk that starts at a chunk.
func (m Moment) Walk(first layout.ChunkID) *Walk {
	return newWalk(m.c.sourceLocked(first.Volume), extent.LeafID{Chunk: first})
}

// WalkPlace returns a walk over one place.
func (m Moment) WalkPlace(place extent.LeafID) *Walk {
	w := newChunkWalk(m.c.sourceLocked(place.Chunk.Volume), place)
	w.Restrict([]extent.Place{extent.PlaceOf(place)})
	return w
}

// Horizon returns that of the copyset's record.
func (m Moment) Horizon() uint64 { return m.c.mu.record.Horizon }

// ReadMaps calls plan, which creates walks, and then the function that plan returns, which uses them. If a checkpoint
// intervenes, the result is invalid and ReadMaps calls both again.
func (c *Content) ReadMaps(plan func(Moment) (read func() error)) error {
	for attempt := 0; ; attempt++ {
		c.mu.RLock()
		if c.mu.removed {
			c.mu.RUnlock()
			return ErrRemoved
		}
		seq, read := c.mu.Seq, plan(Moment{c})
		if attempt == loadAttemptsMax {
			defer c.mu.RUnlock() // the last attempt blocks all changes
			return read()
		}
		c.mu.RUnlock()
		if err := read(); err != nil || c.Seq() == seq {
			return err
		}
	}
}

// LookupVersion is Lookup in a version.
func (c *Content) LookupVersion(n uint64, ch layout.ChunkID, first uint32, ents []extent.Entry) (slot int, err error) {
	for attempt := 0; ; attempt++ {
		c.mu.RLock()
		stack, err := c.stackLocked(layout.Base{Volume: ch.Volume, Version: n}, ch.Index, first, uint32(len(ents)))
		if err != nil || n == 0 {
			c.mu.RUnlock()
			return 0, cmp.Or(err, noVersion(ch.Volume, n))
		}
		shape, slot := c.mu.Reshaped, c.pin()
		locked := attempt == loadAttemptsMax // the last attempt blocks all changes
		if !locked {
			c.mu.RUnlock()
		}
		err = stack.fill(first, ents)
		if !locked {
			c.mu.RLock()
		}
		same := c.mu.Reshaped == shape
		c.mu.RUnlock()
		if err == nil && same {
			return slot, nil
		}
		c.Unpin(slot)
		if err != nil {
			return 0, err
		}
	}
}

// sourceLocked returns the viewSource for a volume.
func (c *Content) sourceLocked(v layout.VolumeID) *viewSource {
	src := &viewSource{index: c.Index, incarnation: c.mu.record.Incarnation, versions: c.mu.Versions[v]}
	src.overlays, src.void = c.overlaysLocked().Of(v)
	return src
}

// PinVersions returns the volumes from first on that have blocks that only versions reference, and their incarnation in
// the index. Deleted volumes are omitted. It pins these blocks; the caller must pass the slot to Unpin.
func (c *Content) PinVersions(first layout.VolumeID) (volumes []layout.VolumeID, incarnation uint64, slot int, err error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.mu.removed {
		return nil, 0, 0, ErrRemoved
	}
	for id := range c.mu.Kept {
		if _, void := c.overlaysLocked().Of(id); id >= first && !void {
			volumes = append(volumes, id)
		}
	}
	slices.Sort(volumes)
	// The blocks are pinned before the caller reads the index, so those found there are not reused.
	return volumes, c.mu.record.Incarnation, c.pin(), nil
}

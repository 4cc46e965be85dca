package content

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/version"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// History has the versions of a content's volumes.
type History struct{ c *Content }

// History returns the versions of the content.
func (c *Content) History() History { return History{c} }

// Take makes the volume's present content its version n. n is above all earlier versions, dropped ones too
// (extent.ErrRange). For the owner.
func (h History) Take(v layout.VolumeID, n uint64) error {
	c := h.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		return ErrRemoved
	}
	if have := c.mu.Versions[v]; n <= have.Last || n == extent.Now || len(have.Numbers) >= extent.VersionsMax {
		return fmt.Errorf("%w: version %d of volume %d, which has %d up to %d", extent.ErrRange, n, v, len(have.Numbers), have.Last)
	}
	c.mu.TakeVersion(v, n)
	return nil
}

// Of returns the live versions of the volume, and the number of dropped ones that are not swept yet.
func (h History) Of(v layout.VolumeID) (live extent.Versions, dropped int) {
	h.c.mu.RLock()
	defer h.c.mu.RUnlock()
	live = h.c.mu.Live(v)
	return live, len(h.c.mu.Versions[v].Numbers) - len(live.Numbers)
}

// Kept describes the versions of a volume.
type Kept struct {
	// Versions is the number of live versions. Bytes is the space that only versions have, dropped ones too.
	Versions int
	Bytes    int64
}

// Kept returns the volumes that have versions; nil if there is none.
func (h History) Kept() (all map[layout.VolumeID]Kept) {
	h.c.mu.RLock()
	defer h.c.mu.RUnlock()
	for v, n := range h.c.mu.Versions {
		if len(n.Numbers) == 0 {
			continue
		}
		if all == nil {
			all = map[layout.VolumeID]Kept{}
		}
		all[v] = Kept{Versions: len(h.c.mu.Live(v).Numbers), Bytes: h.c.mu.Kept[v] * layout.BlockSize}
	}
	return all
}

// Drop marks a version for Sweep. ErrNoVersion when it is not live. For the owner.
func (h History) Drop(v layout.VolumeID, n uint64) error {
	c := h.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.Live(v).Has(n) {
		return noVersion(v, n)
	}
	c.mu.DropVersion(v, n)
	return nil
}

func noVersion(v layout.VolumeID, n uint64) error {
	return fmt.Errorf("%w: %d of volume %d", ErrNoVersion, n, v)
}

// Unswept returns the volumes that have dropped versions, ascending.
func (h History) Unswept() []layout.VolumeID {
	h.c.mu.RLock()
	defer h.c.mu.RUnlock()
	return slices.Sorted(maps.Keys(h.c.mu.Dropping))
}

// Sweep does one step of the deletion of a volume's dropped versions, in which it looks at about so many leaves. For
// the owner.
func (h History) Sweep(v layout.VolumeID, leaves int) error {
	c := h.c
	c.mu.RLock()
	d := c.mu.Dropping[v]
	c.mu.RUnlock()
	if d == nil {
		return nil
	}
	var chains []extent.Chain
	var next *extent.LeafID
	err := h.walk(d.Next).Each(func(k extent.Chain) bool {
		if leaves <= 0 {
			next = new(k.Place())
			return false
		}
		leaves -= len(k)
		if slices.ContainsFunc(k, func(k extent.Link) bool { return k.ID.Version == d.Version }) {
			chains = append(chains, k)
		}
		return true
	})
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

// walk returns a walk from a place on. For the owner.
func (h History) walk(from extent.LeafID) *version.Walk {
	h.c.mu.RLock()
	defer h.c.mu.RUnlock()
	return version.NewWalk(sourceLocked(h.c, from.Chunk.Volume), from)
}

// Read calls read with the live versions of a volume and a walk from a place on, both of one moment. If a checkpoint has
// come between, the result of read does not count, and Read calls it again.
func (h History) Read(from extent.LeafID, read func(extent.Versions, *version.Walk) error) error {
	c := h.c
	for attempt := 0; ; attempt++ {
		c.mu.RLock()
		if c.mu.removed {
			c.mu.RUnlock()
			return ErrRemoved
		}
		seq, live, w := c.mu.Seq, c.mu.Live(from.Chunk.Volume), version.NewWalk(sourceLocked(c, from.Chunk.Volume), from)
		if attempt == loadAttemptsMax {
			defer c.mu.RUnlock() // so that nothing changes
			return read(live, w)
		}
		c.mu.RUnlock()
		if err := read(live, w); err != nil || c.Seq() == seq {
			return err
		}
	}
}

// Relocate moves blocks of a chunk to copies of them, for the present content and all versions that share them. from
// has the blocks in their order, and the copies lie in that order from to on. A block stays if the present content
// has it no more. Relocate returns which blocks were moved. For the owner.
func (h History) Relocate(ch layout.ChunkID, from []disk.Placed, to extent.Addr) (moved []bool, err error) {
	moved = make([]bool, len(from))
	var chains []extent.Chain
	err = h.walk(extent.LeafID{Chunk: ch, Index: from[0].Block / extent.LeafBlocks}).Each(func(k extent.Chain) bool {
		inside := k.Place().Chunk == ch && k.Place().Index <= from[len(from)-1].Block/extent.LeafBlocks
		if inside {
			chains = append(chains, k)
		}
		return inside
	})
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	if err != nil || h.c.mu.removed {
		return moved, err
	}
	var n uint64
	for _, k := range chains {
		var copies [extent.LeafBlocks]extent.Addr
		head := k.At(extent.Now)
		for j, b := range from {
			if i := b.Block % extent.LeafBlocks; b.Block/extent.LeafBlocks == k.Place().Index && head.Addr[i] == b.Addr {
				copies[i], moved[j] = to+extent.Addr(j), true
				n++
			}
		}
		h.c.mu.Relocate(k, &copies)
	}
	h.c.File.Retire(n)
	return moved, nil
}

// Lookup is Content.Lookup in a version.
func (h History) Lookup(n uint64, ch layout.ChunkID, first uint32, ents []extent.Entry) (slot int, err error) {
	c := h.c
	for attempt := 0; ; attempt++ {
		c.mu.RLock()
		if err := readableLocked(c, ch.Volume, n); err != nil {
			c.mu.RUnlock()
			return 0, err
		}
		shape, view, slot := c.mu.Reshaped, version.New(sourceLocked(c, ch.Volume), n, ch, first, uint32(len(ents))), c.pin()
		locked := attempt == loadAttemptsMax // so that nothing changes
		if !locked {
			c.mu.RUnlock()
		}
		err := view.Fill(first, ents)
		if !locked {
			c.mu.RLock()
		}
		same := c.mu.Reshaped == shape
		c.mu.RUnlock()
		if err == nil && same {
			return slot, nil
		}
		if c.Unpin(slot); err != nil {
			return 0, err
		}
	}
}

// readableLocked returns the reason why a version can not be read, or nil.
func readableLocked(c *Content, v layout.VolumeID, n uint64) error {
	switch {
	case c.mu.removed:
		return ErrRemoved
	case !c.mu.Live(v).Has(n):
		return noVersion(v, n)
	}
	return nil
}

// sourceLocked returns the content as package version wants it.
func sourceLocked(c *Content, v layout.VolumeID) *version.Source {
	src := &version.Source{Maps: c.Index, Incarnation: c.mu.record.Incarnation, Versions: c.mu.Versions[v]}
	src.Overlays, src.Void = c.overlaysLocked().Of(v)
	return src
}

// Pin returns the volumes from first on with blocks that only versions have, and the incarnation under which the
// index has them. It pins these blocks; the caller must give the slot to Unpin. Deleted volumes are left out.
func (h History) Pin(first layout.VolumeID) (volumes []layout.VolumeID, incarnation uint64, slot int, err error) {
	c := h.c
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

package content

import (
	"errors"
	"io"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Walk iterates over the places of a volume, with the leaves of all versions. Like a view, it keeps the changes that
// were not durable when it was created. Its chains are those of that moment, unless a later change has reached the
// index.
type Walk struct {
	maps        *disk.Index
	incarnation uint64
	void        bool
	versions    extent.Versions
	from        extent.LeafID
	// end is the key after the last leaf.
	end []byte
	// changed are the leaves that are newer than the index, in order.
	changed []extent.Link
	// If restricted is set, the walk visits only places.
	restricted bool
	places     []extent.Place
}

// newWalk returns a walk from a place to the end of its volume.
func newWalk(src *viewSource, place extent.LeafID) *Walk {
	_, end := extent.VolumeRange(src.incarnation, place.Chunk.Volume)
	return newWalkTo(src, place, end, src.overlays.Changes(&place.Chunk.Volume))
}

// newChunkWalk returns a walk from a place to the end of its chunk.
func newChunkWalk(src *viewSource, place extent.LeafID) *Walk {
	end := extent.AppendLeafKey(nil, src.incarnation, extent.LeafID{Chunk: place.Chunk, Index: extent.ChunkMax / layout.BlockSize / extent.LeafBlocks, Version: 1})
	return newWalkTo(src, place, end, src.overlays.ChangesOf(func(id layout.ChunkID) bool { return id == place.Chunk }))
}

// newWalkTo returns a walk from a place to the key end. changes must have no later leaves.
func newWalkTo(src *viewSource, place extent.LeafID, end []byte, changes extentmap.Changes) *Walk {
	w := &Walk{maps: src.index, incarnation: src.incarnation, void: src.void, versions: src.versions, from: place, end: end}
	w.from.Version = 1
	for id, l := range changes.Leaves {
		if id.Compare(w.from) < 0 {
			continue
		}
		if id.Version == 0 {
			l = l.Clone(l.Gen, l.Seq) // the owner keeps modifying it
		}
		w.changed = append(w.changed, extent.Link{ID: id, Leaf: l})
	}
	return w
}

// Restrict limits the walk to the given places, which are in ascending order and not before its start.
func (w *Walk) Restrict(places []extent.Place) {
	w.restricted = true
	w.places = places
	w.changed = slices.DeleteFunc(w.changed, func(k extent.Link) bool {
		_, ok := slices.BinarySearch(places, extent.PlaceOf(k.ID))
		return !ok
	})
}

// take returns the first chains, with about the given number of leaves, and the place after them, or nil at the end.
func (w *Walk) take(leaves int) (chains []extent.Chain, next *extent.LeafID, err error) {
	err = w.Each(func(k extent.Chain) bool {
		if leaves <= 0 {
			next = new(k.Place())
			return false
		}
		leaves -= len(k)
		chains = append(chains, k)
		return true
	})
	return chains, next, err
}

// eachStored calls fn for the walk's leaves in the index.
func (w *Walk) eachStored(fn func(uint64, extent.LeafID, *extent.Leaf) error) error {
	if w.restricted {
		return w.maps.EachLeafAt(w.incarnation, w.from.Chunk.Volume, w.places, fn)
	}
	return w.maps.EachLeaf(extent.AppendLeafKey(nil, w.incarnation, w.from), w.end, fn)
}

// Each calls fn for each place that has leaves, in order, until fn returns false. fn may keep the chain, and must not
// change its leaves. A Walk is used once.
func (w *Walk) Each(fn func(extent.Chain) bool) error {
	slices.SortFunc(w.changed, func(a, b extent.Link) int { return a.ID.Compare(b.ID) })
	chains := extent.Chains{Take: fn}
	var err error
	if !w.void {
		err = w.eachStored(func(_ uint64, id extent.LeafID, l *extent.Leaf) error {
			replaced := false
			for ; len(w.changed) > 0 && w.changed[0].ID.Compare(id) <= 0; w.changed = w.changed[1:] {
				replaced = w.changed[0].ID == id
				chains.Add(w.versions.Link(w.changed[0].ID, w.changed[0].Leaf))
			}
			if !replaced {
				chains.Add(w.versions.Link(id, l.Clone(0, 0)))
			}
			if chains.Stopped() {
				return io.EOF
			}
			return nil
		})
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	for _, k := range w.changed {
		chains.Add(w.versions.Link(k.ID, k.Leaf))
	}
	chains.End()
	return nil
}

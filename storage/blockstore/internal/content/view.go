package content

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// viewSource is the content of one volume in a copyset. The copyset's lock guards everything that its fields point to;
// callers of newView and newWalk hold that lock.
type viewSource struct {
	index       *disk.Index
	incarnation uint64
	// versions are the volume's versions.
	versions extent.Versions
	// overlays are the changes that are not durable, oldest first.
	overlays extentmap.Overlays
	// void means that the volume was deleted, so its leaves in the index are obsolete.
	void bool
}

// view finds the blocks of a range of a chunk in one version of its volume.
//
//	leaves that changed, newest checkpoint last ──┐ of one place, from the version on:
//	                                              ├────────────────────────────────────► the first that is not empty ─► entries
//	leaves in the index                         ──┘ the changed first
//
// The leaves of a place are adjacent in the index, oldest first and the head's last (see package extentmap). One seek
// therefore finds a version's leaf, even if other versions share it.
//
// A view keeps the changes that were not durable when it was created and reads the rest from the index, so a concurrent
// checkpoint does not alter it. Its entries are invalid if a version was taken or swept, or an image was installed, in
// the meantime (extentmap.Map.Reshaped).
type view struct {
	maps        *disk.Index
	incarnation uint64
	void        bool
	chunk       layout.ChunkID
	// all are the versions of the volume, and versions their numbers from the view's on.
	all      extent.Versions
	versions []uint64
	// changed are the leaves of these versions and of the head that are newer than the index.
	changed map[extent.LeafID]*extent.Leaf
}

// newView returns a view of n blocks of a chunk, starting at block first, in an existing version.
func newView(src *viewSource, version uint64, chunk layout.ChunkID, first, n uint32) *view {
	v := &view{
		maps: src.index, incarnation: src.incarnation, void: src.void, chunk: chunk,
		all: src.versions, versions: src.versions.From(version), changed: make(map[extent.LeafID]*extent.Leaf),
	}
	for _, o := range src.overlays {
		for i := first / extent.LeafBlocks; i <= (first+n-1)/extent.LeafBlocks; i++ {
			id := extent.LeafID{Chunk: chunk, Index: i}
			if l := o.Leaves[id]; l != nil {
				v.changed[id] = l.Clone(l.Gen, l.Seq) // the owner keeps modifying it
			}
			for _, id.Version = range v.versions {
				if l := o.Leaves[id]; l != nil {
					v.changed[id] = l
				}
			}
		}
	}
	return v
}

// viewStack has the views of a chunk in a version and in its bases, the nearest first. loss is the lost base below them,
// if there is one.
type viewStack struct {
	views []*view
	chunk uint32
	loss  layout.Base
}

// leaf returns leaf i of the version, with the blocks that it inherits.
func (s viewStack) leaf(i uint32) (*extent.Leaf, error) {
	out := extent.NewLeaf(0, 0)
	out.SetLoss(s.loss, s.chunk, i)
	for _, v := range s.views {
		version := v.versions[0]
		id, l, err := v.leaf(extent.LeafID{Chunk: v.chunk, Index: i, Version: version})
		if err != nil {
			return nil, err
		}
		if l != nil {
			out.Inherit(extent.Chain{v.all.Link(id, l)}.At(version))
		}
		if out.Inherited() == 0 {
			break
		}
	}
	return out, nil
}

// fill sets ents to the version's entries, starting at block first.
func (s viewStack) fill(first uint32, ents []extent.Entry) error {
	for k := 0; k < len(ents); {
		i, b := (first+uint32(k))/extent.LeafBlocks, (first+uint32(k))%extent.LeafBlocks
		l, err := s.leaf(i)
		if err != nil {
			return err
		}
		for ; b < extent.LeafBlocks && k < len(ents); b, k = b+1, k+1 {
			ents[k] = l.Entry(b)
		}
	}
	return nil
}

// leaf returns the first non-empty leaf of the same place at or after id, or nil. The head's leaf is the last.
func (v *view) leaf(id extent.LeafID) (extent.LeafID, *extent.Leaf, error) {
	at, l, err := v.maps.FirstLeaf(v.incarnation, id, func(at extent.LeafID) bool { return v.void || v.changed[at] != nil || v.gone(at) })
	if err != nil {
		return id, nil, err
	}
	better := func(is extent.LeafID) bool {
		changed := v.changed[is]
		hasBlocks := changed != nil && !changed.Empty()
		return hasBlocks && is.Compare(id) >= 0 && (l == nil || is.Compare(at) < 0)
	}
	is := id
	for _, is.Version = range v.versions {
		if better(is) {
			return is, v.changed[is], nil
		}
	}
	is = id.Head()
	if better(is) {
		return is, v.changed[is], nil
	}
	return at, l, nil
}

// gone reports whether a leaf in the index belongs to a version whose deletion is not durable yet.
func (v *view) gone(id extent.LeafID) bool {
	_, there := slices.BinarySearch(v.versions, id.Version)
	return id.Version != 0 && !there
}

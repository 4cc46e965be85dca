package content

import (
	"errors"
	"io"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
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
	// changed are the leaves that are newer than the index, in order.
	changed []extent.Link
}

// newWalk returns a walk from a place to the end of its volume.
func newWalk(src *viewSource, place extent.LeafID) *Walk {
	w := &Walk{maps: src.index, incarnation: src.incarnation, void: src.void, versions: src.versions, from: place}
	w.from.Version = 1
	for id, l := range src.overlays.Changes(&place.Chunk.Volume).Leaves {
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

// Each calls fn for each place that has leaves, in order, until fn returns false. fn may keep the chain, and must not
// change its leaves. A Walk is used once.
func (w *Walk) Each(fn func(extent.Chain) bool) error {
	slices.SortFunc(w.changed, func(a, b extent.Link) int { return a.ID.Compare(b.ID) })
	chains := extent.Chains{Take: fn}
	var err error
	if !w.void {
		_, end := extent.VolumeRange(w.incarnation, w.from.Chunk.Volume)
		err = w.maps.EachLeaf(extent.AppendLeafKey(nil, w.incarnation, w.from), end, func(_ uint64, id extent.LeafID, l *extent.Leaf) error {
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

package disk

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file stores the change lists of versions; package extent has their keys and invariants.

// AddLists adds an overlay's changes to the lists to the batch that has its leaves.
func AddLists(b *pebble.Batch, incarnation uint64, o *extentmap.Overlay) error {
	for v := range o.Void {
		from, to := extent.ListsRange(incarnation, v, 0, extent.Now)
		if err := cmp.Or(b.DeleteRange(from, to, nil), b.Delete(extent.AppendListedKey(nil, incarnation, v), nil)); err != nil {
			return err
		}
	}
	for v, c := range o.Lists {
		if err := addListChanges(b, incarnation, v, c); err != nil {
			return err
		}
	}
	return nil
}

// addListChanges adds changes to the lists of a volume to a batch.
func addListChanges(b *pebble.Batch, incarnation uint64, v layout.VolumeID, c *extentmap.ListChanges) error {
	var key []byte
	for _, e := range c.Added {
		key = extent.AppendEntryKey(key[:0], incarnation, v, e)
		if err := b.Set(key, nil, nil); err != nil {
			return err
		}
	}
	for _, n := range c.Swept {
		from, to := extent.ListsRange(incarnation, v, n, n+1)
		if err := b.DeleteRange(from, to, nil); err != nil {
			return err
		}
	}
	if !c.Completed {
		return nil
	}
	return b.Set(extent.AppendListedKey(nil, incarnation, v), nil, nil)
}

// HasLists reports whether the index has the marker that makes its lists valid.
func (x *Index) HasLists() (bool, error) {
	v, err := x.Value(extent.ListsMarkerKey())
	return bytes.Equal(v, extent.ListsMarkerValue()), err
}

// ResetLists deletes all lists and sets the marker. That becomes durable no later than the next batch.
func (x *Index) ResetLists() error {
	b := x.DB.NewBatch()
	defer b.Close()                                                              //nolint:errcheck // Close cannot fail here
	_ = b.DeleteRange([]byte{extent.KeyList}, []byte{extent.KeyListed + 1}, nil) // cannot fail on an in-memory batch
	_ = b.Set(extent.ListsMarkerKey(), extent.ListsMarkerValue(), nil)
	return x.Commit(b)
}

// ListedVolume is a volume whose lists are complete.
type ListedVolume struct {
	Incarnation uint64
	Volume      layout.VolumeID
}

// Listed returns the volumes of all incarnations whose lists are complete, in order.
func (x *Index) Listed() (all []ListedVolume, err error) {
	err = x.eachKey([]byte{extent.KeyListed}, []byte{extent.KeyListed + 1}, func(k []byte) error {
		incarnation, v, err := extent.ParseListedKey(k)
		all = append(all, ListedVolume{incarnation, v})
		return err
	})
	return all, err
}

// eachKey calls fn for the keys in [from, to), in order. The key is borrowed.
func (x *Index) eachKey(from, to []byte, fn func(k []byte) error) error {
	_, err := x.Step(from, to, math.MaxInt, func(k, _ []byte) error { return fn(k) })
	return err
}

// EachPlace calls fn for the places of a list, in order from place first on, until fn returns false.
func (x *Index) EachPlace(incarnation uint64, v layout.VolumeID, l extent.List, first extent.Place, fn func(extent.Place) bool) error {
	from := extent.AppendEntryKey(nil, incarnation, v, extent.ListEntry{List: l, Place: first})
	to := extent.AppendListKey(nil, incarnation, v, extent.List{Version: l.Version, Kind: l.Kind + 1})
	err := x.eachKey(from, to, func(k []byte) error {
		e, err := extent.ParseEntryKey(k)
		if err == nil && !fn(e.Place) {
			return errFound
		}
		return err
	})
	if errors.Is(err, errFound) {
		return nil
	}
	return err
}

// EachLeafAt is EachLeaf for the leaves at some places of a volume, which are in ascending order.
func (x *Index) EachLeafAt(incarnation uint64, v layout.VolumeID, places []extent.Place, fn func(uint64, extent.LeafID, *extent.Leaf) error) (err error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.closed {
		return ErrClosed
	}
	it, err := x.DB.NewIter(nil)
	if err != nil {
		return WrapIndex(err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var from, to []byte
	for _, p := range places {
		id := p.Head(v)
		to = append(extent.AppendLeafKey(to[:0], incarnation, id), 0)
		id.Version = 1
		from = extent.AppendLeafKey(from[:0], incarnation, id)
		it.SetBounds(from, to)
		if err := eachLeafOf(it, fn); err != nil {
			return err
		}
	}
	return nil
}

// CheckLists returns *extent.CorruptError if the lists of a volume lack an entry that a leaf needs, or belong to a version
// that does not exist. It keeps the volume's lists in memory.
func (x *Index) CheckLists(incarnation uint64, v layout.VolumeID, versions extent.Versions) error {
	lists := map[extent.List][]extent.Place{}
	from, to := extent.ListsRange(incarnation, v, 0, extent.Now)
	err := x.eachKey(from, to, func(k []byte) error {
		e, err := extent.ParseEntryKey(k)
		lists[e.List] = append(lists[e.List], e.Place)
		return err
	})
	if err != nil {
		return err
	}
	for l := range lists {
		if !versions.Has(l.Version) {
			return &extent.CorruptError{What: fmt.Sprintf("index: volume %d has a change list of version %d, which does not exist", v, l.Version)}
		}
	}
	if len(versions.Numbers) == 0 {
		return nil
	}
	var needed []extent.ListEntry
	from, to = extent.VolumeRange(incarnation, v)
	return x.EachLeaf(from, to, func(_ uint64, id extent.LeafID, l *extent.Leaf) error {
		needed = versions.AppendEntries(needed[:0], id, l)
		for _, e := range needed {
			if _, ok := slices.BinarySearch(lists[e.List], e.Place); !ok {
				return &extent.CorruptError{What: fmt.Sprintf("index: a change list of version %d lacks leaf %d of chunk %v", e.Version, id.Index, id.Chunk)}
			}
		}
		return nil
	})
}

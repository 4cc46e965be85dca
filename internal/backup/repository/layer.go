package repository

import (
	"context"
	"errors"
	"math/bits"
	"slices"
)

// A slice is described by a stack of indexes, its layers. The manifest names the newest, whose head names
// the older ones. Each layer replaces some blocks of those below it. These invariants hold for every slice:
//
//  1. A layer replaces every block in which the slice differs from the layers below it. So a block is never taken from a
//     record that a later backup has replaced.
//  2. A layer covers less than a quarter as many blocks as the one below it, so there are at most layersMax.
//  3. The older layers and the packs of an index are its own, or are in use in the parent. So prunes stay safe.
//  4. An index that has only new data has no older layers, so a prune need not read it.
const (
	layerRatio = 4
	layersMax  = 12
	// layerMax limits an index of format 2 and each of its records. An entry for every block of a slice takes less.
	layerMax = 40 << 20
)

// indexRef locates an index. Head is the offset of its second record. Only format 1 has Split instead (stored_old.go).
type indexRef struct {
	Index string `json:"index"`
	Size  int64  `json:"size"`
	Split int64  `json:"split,omitempty"`
	Head  int64  `json:"head,omitempty"`
	// Blocks is the number of blocks that the index covers, or 0 if that is not known.
	Blocks int `json:"blocks,omitempty"`
}

func (i indexRef) layered() bool { return i.Head != 0 }

func (i indexRef) headSize() int64 { return max(i.Split, i.Head) }

func (i indexRef) validIn(family string) bool {
	limit := int64(indexMax)
	if i.layered() {
		limit = layerMax
	}
	name, ok := parseObjectName(i.Index)
	return ok && name.kind == kindIndex && name.Family == family &&
		min(i.Split, i.Head) == 0 && headerSize < i.headSize() && i.headSize() < i.Size && i.Size <= limit
}

// cover has a mask of blocks for each extent of a slice.
type cover [sliceExtents]uint64

const allBlocks = ^uint64(0)

func (c *cover) count() (n int) {
	for _, blocks := range c {
		n += bits.OnesCount64(blocks)
	}
	return n
}

func (c *cover) add(other *cover) {
	for n, blocks := range other {
		c[n] |= blocks
	}
}

// layer is an index, and the blocks that it replaces.
type layer struct {
	indexRef
	covers   *cover
	fromCopy bool
}

// readLayers returns the extents of a slice of a backup, and its layers, oldest first. Both are empty if the slice has
// no data or m is nil.
func (r *Repository) readLayers(ctx context.Context, m *manifest, slice uint32) (*index, []layer, error) {
	ref, ok := m.slice(slice)
	if !ok {
		return new(index), nil, nil
	}
	newest, err := r.readIndexObject(ctx, ref.indexRef, slice)
	if err != nil {
		return nil, nil, err
	}
	objects, err := r.readIndexObjects(ctx, newest.Older, slice)
	if err != nil {
		return nil, nil, err
	}
	x, layers, err := stack(append(objects, newest))
	if err != nil {
		return nil, nil, err
	}
	return x, layers, x.checkSize(ref, m.Size)
}

// readIndexObjects reads different indexes concurrently.
func (r *Repository) readIndexObjects(ctx context.Context, refs []indexRef, slice uint32) ([]*indexObject, error) {
	objects := make([]*indexObject, len(refs))
	return objects, forEach(ctx, layersMax, refs, func(ctx context.Context, ref indexRef) (err error) {
		objects[slices.Index(refs, ref)], err = r.readIndexObject(ctx, ref, slice)
		return err
	})
}

// stack applies indexes in order. The result has one *pack for each pack.
func stack(objects []*indexObject) (*index, []layer, error) {
	x := new(index)
	var layers []layer
	packs := map[string]*pack{}
	for _, o := range objects {
		for i, p := range o.Packs {
			if packs[p.Name] == nil {
				packs[p.Name] = p
			}
			o.Packs[i] = packs[p.Name]
		}
		covers, err := x.apply(o)
		if err != nil {
			return nil, nil, err
		}
		layers = append(layers, layer{o.ref, covers, o.fromCopy})
	}
	return x, layers, nil
}

// changesSince returns the blocks that a layer must cover to turn old into x.
func (x *index) changesSince(old *index) *cover {
	covers := new(cover)
	for n, e := range x {
		switch {
		case e == old[n]:
		case e == nil:
			covers[n] = old[n].blocks
		case e.hashed():
			covers[n] = allBlocks
		case old[n] == nil:
			covers[n] = e.blocks
		default:
			covers[n] = e.blocksNotIn(old[n]) | old[n].blocks&^e.blocks
		}
	}
	return covers
}

// absorbs reports whether a new layer takes in the one below it, given the blocks that they cover and the number of older layers.
func absorbs(blocks, below, layers int) bool {
	return layerRatio*blocks >= below || layers >= layersMax
}

// absorb adds the newest layers to c for as long as they are not much larger, and returns the others.
func (c *cover) absorb(layers []layer) []indexRef {
	for len(layers) > 0 {
		last := layers[len(layers)-1]
		if !absorbs(c.count(), last.covers.count(), len(layers)) {
			break
		}
		c.add(last.covers)
		layers = layers[:len(layers)-1]
	}
	var older []indexRef
	for _, l := range layers {
		l.Blocks = l.covers.count()
		older = append(older, l.indexRef)
	}
	return older
}

// writeLayer stores x, which is not empty, as a layer. It builds on layers, which describe old.
func (r *Repository) writeLayer(ctx context.Context, name objectName, slice uint32, x, old *index, layers []layer) (sliceRef, error) {
	ref := x.describe(name, slice)
	covers := x.changesSince(old)
	var older []indexRef
	if ref.NewBytes < ref.DataBytes {
		older = covers.absorb(layers)
	}
	if len(older) == 0 {
		covers = x.changesSince(new(index))
	}
	for _, l := range older {
		n, _ := parseObjectName(l.Index)
		ref.Foreign = ref.Foreign || n.Cluster != name.Cluster
	}
	return r.putLayer(ctx, ref, x, covers, older)
}

// putLayer stores the covered blocks of x as a layer, and completes its entry for the manifest.
func (r *Repository) putLayer(ctx context.Context, ref sliceRef, x *index, covers *cover, older []indexRef) (sliceRef, error) {
	packs, entries := x.encodeLayer(covers)
	object, headSize := r.sealIndex(ref.Index, indexHead{Slice: ref.Slice, Packs: packs, Older: older}, entries)
	ref.Head = headSize
	ref.Size = int64(len(object))
	ref.Blocks = covers.count()
	return ref, r.putIndexTwice(ctx, ref.indexRef, object)
}

// addLayers marks the older layers of an index as needed, and the packs that any layer names.
func (u *usage) addLayers(ctx context.Context, ref sliceRef) error {
	head, err := u.addLayer(ctx, ref.indexRef, ref.Slice)
	for _, older := range head.older {
		_, failed := u.addLayer(ctx, older, ref.Slice)
		err = errors.Join(err, failed)
	}
	return err
}

// layerSummary is the cached head of an index.
type layerSummary struct {
	packs []uint64
	older []indexRef
}

func (u *usage) addLayer(ctx context.Context, ref indexRef, slice uint32) (layerSummary, error) {
	summary, err := u.r.summarizeLayer(ctx, ref, slice)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.needed[u.r.pool.key(ref.Index)] = true
	for _, key := range summary.packs {
		u.needed[key] = true
	}
	if err != nil {
		name, _ := parseObjectName(ref.Index)
		u.packsThrough = max(u.packsThrough, u.reach(name.Ref))
		if ref.layered() {
			u.indexesThrough = max(u.indexesThrough, u.reach(name.Ref))
		}
	}
	return summary, u.found.note(err)
}

func (r *Repository) summarizeLayer(ctx context.Context, ref indexRef, slice uint32) (layerSummary, error) {
	key := ref.Index + " head"
	summary, ok := cached[layerSummary](r, key)
	if ok {
		return summary, nil
	}
	head, err := readEither(ref.Index, func(name string) (indexHead, error) {
		head, _, _, err := r.readIndexHead(ctx, name, ref, slice, ref.headSize())
		return head, err
	})
	if err != nil {
		return summary, err
	}
	summary.older = head.Older
	for _, p := range head.Packs {
		summary.packs = append(summary.packs, r.pool.key(p.Name))
	}
	r.remember(key, summary, 8*len(summary.packs)+200*len(summary.older))
	return summary, nil
}

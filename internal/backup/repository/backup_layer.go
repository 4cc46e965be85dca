package repository

import (
	"context"
	"slices"
)

// After a week of scattered writes, the indexes of a slice are larger than what changes in a minute. So most backups read only
// the layers that their own takes in. One reads all of them when the changes since the last such backup are many times their
// size. Only that one uploads unchanged blocks again, and counts the slice's data.
const (
	// pendingRatio is how many times the size of the indexes may change between two backups that read them all.
	pendingRatio = 8
	// smallIndexes is the size up to which the indexes of a slice are always read.
	smallIndexes = 16 << 10
)

// addLayer backs up the changes to a slice without reading all its indexes. It returns false, and has done nothing, if they
// must be read. It does nothing either if it returns ErrDamaged.
func (b *sliceBackup) addLayer(ctx context.Context, inherited sliceRef) (ref sliceRef, done bool, err error) {
	covers := b.changed.cover()
	if !b.changed.relative || inherited.Blocks == 0 {
		return ref, false, nil
	}
	layers, err := b.r.layersOf(ctx, inherited)
	if err != nil {
		return ref, false, err
	}
	pending := inherited.Pending + covers.count()
	kept := layersToKeep(layers, covers.count())
	if kept == 0 || b.r.pool.readsAll(layers, pending) {
		return ref, false, nil
	}
	if covers.count() == 0 {
		return inherited, true, nil
	}
	upper, absorbed, err := b.r.readUpperLayers(ctx, layers[kept:], b.slice)
	if err != nil {
		return ref, false, err
	}

	b.old = new(index)
	b.survey = b.changed.survey(b.old)
	x := &b.survey.same
	for n, e := range upper {
		x[n] = e.patched(n, ^covers[n])
	}
	if err := b.upload(ctx, func(ctx context.Context) error { return b.store(ctx, b.survey.read, true) }); err != nil {
		return ref, false, err
	}

	covers.add(absorbed)
	ref = x.describe(b.name, b.slice)
	parent, _ := parseObjectName(inherited.Index)
	ref.Foreign = inherited.Foreign || parent.Cluster != b.name.Cluster
	ref.DataBytes = max(inherited.DataBytes, ref.NewBytes+blockSize) // a prune must see that the index uses older ones
	ref.Pending = pending
	ref, err = b.r.putLayer(ctx, ref, x, covers, layers[:kept])
	return ref, true, err
}

// layersToKeep returns how many layers stay below a new one that covers some blocks.
func layersToKeep(layers []indexRef, blocks int) int {
	kept := len(layers)
	for kept > 0 && absorbs(blocks, layers[kept-1].Blocks, kept) {
		kept--
		blocks += layers[kept].Blocks
	}
	return kept
}

// readsAll reports whether a backup reads all layers, because that is cheap beside the pending blocks, or because an earlier
// release has written the list.
func (p *Pool) readsAll(layers []indexRef, pending int) bool {
	var size int64
	for _, l := range layers {
		size += l.Size
	}
	return size <= p.smallIndexes || int64(pending)*blockSize >= p.pendingRatio*size ||
		slices.ContainsFunc(layers, func(l indexRef) bool { return l.Blocks == 0 })
}

package disk

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
)

// AddOverlay adds the changes of an incarnation to a batch. The index or the batch must have all earlier overlays.
// A leaf with few changes is added as one.
func AddOverlay(b *pebble.Batch, incarnation uint64, o *extentmap.Overlay) error {
	for v := range o.Void { // before any leaves that the volume got after its deletion
		from, to := extent.VolumeRange(incarnation, v)
		if err := b.DeleteRange(from, to, nil); err != nil {
			return err
		}
	}
	var key, value []byte
	for id, l := range o.Leaves {
		key = extent.AppendLeafKey(key[:0], incarnation, id)
		var err error
		switch {
		case l.Empty():
			err = b.Delete(key, nil)
		case id.Version == 0 && l.FewChanges():
			value = l.AppendDelta(value[:0])
			err = b.Merge(key, value, nil)
		default:
			value = l.AppendTo(value[:0])
			err = b.Set(key, value, nil)
		}
		if err != nil {
			return err
		}
	}
	for v, n := range o.Versions {
		key = extent.AppendVersionsKey(key[:0], incarnation, v)
		if n.Last == 0 {
			if err := b.Delete(key, nil); err != nil {
				return err
			}
			continue
		}
		value = n.AppendTo(value[:0])
		if err := b.Set(key, value, nil); err != nil {
			return err
		}
	}
	return nil
}

// DeleteIncarnation adds the deletion of all leaves, versions and change lists of an incarnation to a batch.
func DeleteIncarnation(b *pebble.Batch, incarnation uint64) error {
	for _, kind := range []byte{extent.KeyLeaf, extent.KeyVolume, extent.KeyList, extent.KeyListed} {
		from := extent.AppendIncarnationKey(nil, kind, incarnation)
		to := extent.AppendIncarnationKey(nil, kind, incarnation+1)
		if err := b.DeleteRange(from, to, nil); err != nil {
			return err
		}
	}
	return nil
}

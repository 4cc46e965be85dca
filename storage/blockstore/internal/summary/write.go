package summary

import (
	"cmp"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// KeyMap is the kind of the keys that belong to an incarnation; see the package comment.
	KeyMap   = 0x10
	keyPage  = 0x11
	keyEntry = 0x12

	numberKeyLen = 1 + 8
	volumeKeyLen = 1 + 8 + 8
	chunkKeyLen  = volumeKeyLen + 4

	// MarkerIncarnation is the incarnation in the marker's key. No copyset has it.
	MarkerIncarnation = 0
	format            = 1
)

// MarkerKey returns the key without which a summary is not valid.
func MarkerKey() []byte { return extent.AppendVersionsKey(nil, MarkerIncarnation, 0) }

func markerValue() []byte { return extent.Versions{Last: format}.AppendTo(nil) }

func appendNumberKey(b []byte, kind byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(append(b, kind), n)
}

func appendVolumeKey(b []byte, incarnation uint64, v layout.VolumeID) []byte {
	return binary.BigEndian.AppendUint64(appendNumberKey(b, KeyMap, incarnation), uint64(v))
}

func appendWords(b []byte, words []uint64) []byte {
	for _, w := range words {
		b = binary.LittleEndian.AppendUint64(b, w)
	}
	return b
}

// put sets a key, or deletes it if the value is empty.
func put(b *pebble.Batch, key, value []byte) error {
	if len(value) == 0 {
		return b.Delete(key, nil)
	}
	return b.Set(key, value, nil)
}

// Replace adds a new summary with the given blocks to a batch, and returns its journal, which takes ownership of used.
// The same batch must get the summary of each copyset (AddMap).
func Replace(b *pebble.Batch, used allocator.Bitmap) (*Journal, error) {
	j := &Journal{used: used, whole: true}
	return j, cmp.Or(b.DeleteRange([]byte{KeyMap}, []byte{keyEntry + 1}, nil), b.Set(MarkerKey(), markerValue(), nil), j.AddTo(b))
}

// Drop adds the deletion of the summary to a batch, and returns a journal that records nothing.
func Drop(b *pebble.Batch) (*Journal, error) {
	return &Journal{dropped: true}, cmp.Or(b.DeleteRange([]byte{KeyMap}, []byte{keyEntry + 1}, nil), b.Delete(MarkerKey(), nil))
}

// AddMap adds the summary of an incarnation, or changes to it, to a batch.
func AddMap(b *pebble.Batch, incarnation uint64, s extentmap.Summary) error {
	var key, value []byte
	for v, c := range s.Counts {
		key = appendVolumeKey(key[:0], incarnation, v)
		value = value[:0]
		if c != (extentmap.Counts{}) {
			value = appendWords(value, []uint64{uint64(c.Usage), uint64(c.Kept)})
		}
		if err := put(b, key, value); err != nil {
			return err
		}
	}
	for id, present := range s.Present {
		key = binary.BigEndian.AppendUint32(appendVolumeKey(key[:0], incarnation, id.Volume), id.Index)
		value = appendWords(value[:0], present)
		if err := put(b, key, value); err != nil {
			return err
		}
	}
	return nil
}

// AddOverlay adds the changes of a frozen overlay to the batch that has its leaves, and records its blocks in the
// journal. The batch must get those too (Journal.AddTo).
func (j *Journal) AddOverlay(b *pebble.Batch, incarnation uint64, o *extentmap.Overlay) error {
	j.Use(o.Added) // first: a block may be freed after it was added, but is not reused before the checkpoint is durable
	j.Free(o.Overwritten)
	j.Free(o.Discarded)
	for v := range o.Void {
		from := appendVolumeKey(nil, incarnation, v)
		to := append(appendVolumeKey(nil, incarnation, v), 0xff, 0xff, 0xff, 0xff, 0) // after the last chunk
		if err := b.DeleteRange(from, to, nil); err != nil {
			return err
		}
	}
	return AddMap(b, incarnation, o.Summary)
}

// DeleteIncarnation adds the deletion of an incarnation's summary to a batch. Its blocks stay in the bitmap.
func DeleteIncarnation(b *pebble.Batch, incarnation uint64) error {
	return b.DeleteRange(appendNumberKey(nil, KeyMap, incarnation), appendNumberKey(nil, KeyMap, incarnation+1), nil)
}

package disk

import (
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// leafMerger folds the deltas of a leaf, which are Pebble's merge operands, in lookups, scans and compactions.
//
// It has the name of Pebble's default merger. Pebble records the name in its files and refuses those with another one,
// and the files of format 2, which have no merge operands, must open with and without this merger.
var leafMerger = &pebble.Merger{
	Name: pebble.DefaultMerger.Name,
	Merge: func(_, value []byte) (pebble.ValueMerger, error) {
		m := merges.Get().(*merge)
		m.fold.AddNewer(value)
		return m, nil
	},
}

var merges = sync.Pool{New: func() any { return new(merge) }}

// merge folds the values of one key.
type merge struct{ fold extent.Fold }

// MergeNewer implements pebble.ValueMerger.
func (m *merge) MergeNewer(value []byte) error {
	m.fold.AddNewer(value)
	return nil
}

// MergeOlder implements pebble.ValueMerger.
func (m *merge) MergeOlder(value []byte) error {
	m.fold.AddOlder(value)
	return nil
}

// Finish implements pebble.ValueMerger. The result is valid until Close.
func (m *merge) Finish(bool) ([]byte, io.Closer, error) { return m.fold.Result(), m, nil }

// Close returns m to the pool.
func (m *merge) Close() error {
	m.fold.Reset()
	merges.Put(m)
	return nil
}

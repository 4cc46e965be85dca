package content

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
)

// A batch ends after trashLeavesMax leaves, which map 1 GiB, or after the leaf with which it reaches trashRunsMax runs.
const (
	trashLeavesMax = 4096
	trashRunsMax   = 32 << 10
)

// errBatchFull ends a batch.
var errBatchFull = errors.New("content: batch is full")

// Trash is deleted content whose blocks have yet to be found. They are found in batches, because finding all of them in
// one call would block the caller for seconds.
//
//	leaves that had changed ────────────────────┐
//	                                            ├─Next─► blocks ─Next─► blocks ─► …
//	snapshot of the index, less those leaves  ──┘
//
// Trash need not be durable: once the deletion is durable the index no longer has the leaves, so their blocks are free
// after a restart.
type Trash struct {
	bin *TrashBin
	// mu is held while the index is read, and while the snapshot is closed.
	mu      sync.Mutex
	snap    *pebble.Snapshot // nil: closed
	changes extentmap.Changes
	// newer lists, in order, the leaves of changes whose blocks have yet to be found. The first Next builds it.
	newer []extent.LeafID
	begun bool
	// from and to are the key range of the index that has yet to be scanned.
	from, to []byte
}

// Next returns the next batch of blocks, and whether there are more. An error comes from the index.
func (t *Trash) Next() (runs []extent.Run, more bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.snap == nil {
		return nil, false, nil
	}
	if !t.begun {
		t.begin()
	}
	looked := 0
	most := cmp.Or(t.bin.Leaves, trashLeavesMax)
	full := func() bool { return looked >= most || len(runs) >= trashRunsMax }
	for ; len(t.newer) > 0 && !full(); looked++ {
		l := t.changes.Leaves[t.newer[0]]
		runs = l.AppendRuns(runs, l.Own())
		t.newer = t.newer[1:]
	}
	err = disk.EachLeaf(t.snap, t.from, t.to, func(inc uint64, id extent.LeafID, l *extent.Leaf) error {
		if full() {
			t.from = extent.AppendLeafKey(nil, inc, id)
			return errBatchFull
		}
		looked++
		_, void := t.changes.Void[id.Chunk.Volume]
		if _, changed := t.changes.Leaves[id]; !void && !changed {
			runs = l.AppendRuns(runs, l.Own())
		}
		return nil
	})
	if errors.Is(err, errBatchFull) {
		return runs, true, nil
	}
	return runs, false, err
}

// begin sorts the changed leaves, so that simulations are deterministic.
func (t *Trash) begin() {
	t.begun = true
	for id, l := range t.changes.Leaves {
		if l.Allocated != 0 {
			t.newer = append(t.newer, id)
		}
	}
	slices.SortFunc(t.newer, extent.LeafID.Compare)
}

// Close releases the snapshot of the index. It may be called more than once.
func (t *Trash) Close() {
	t.bin.mu.Lock()
	delete(t.bin.mu.all, t)
	t.bin.mu.Unlock()
	t.close()
}

func (t *Trash) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.snap != nil {
		_ = t.snap.Close() // only read
		t.snap = nil
	}
}

// TrashBin tracks all Trash of a store. The zero value is empty.
type TrashBin struct {
	// Leaves is the number of leaves at which a batch ends. 0 means trashLeavesMax.
	Leaves int
	mu     struct {
		sync.Mutex
		all map[*Trash]struct{}
	}
}

// take returns a Trash for the index's current keys in [from, to) and for changes, whose leaves must no longer be
// modified.
func (b *TrashBin) take(x *disk.Index, from, to []byte, changes extentmap.Changes) (*Trash, error) {
	snap, err := x.Snapshot()
	if err != nil {
		return nil, err
	}
	t := &Trash{bin: b, snap: snap, changes: changes, from: from, to: to}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.all == nil {
		b.mu.all = make(map[*Trash]struct{})
	}
	b.mu.all[t] = struct{}{}
	return t, nil
}

// Close closes all trash.
func (b *TrashBin) Close() {
	b.mu.Lock()
	all := b.mu.all
	b.mu.all = nil
	b.mu.Unlock()
	for t := range all {
		t.close()
	}
}

package extentmap

import (
	"maps"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// TestSummaryAfterFailedChange: a leaf that was prepared for a change that failed is not in the summary, and gets there
// when the change is retried after a checkpoint.
func TestSummaryAfterFailedChange(t *testing.T) {
	m := New(new(Counters))
	durable := NewSummary()
	expect := func(want ...uint64) {
		t.Helper()
		maps.Copy(durable.Present, m.Freeze().Summary.Present)
		if got := durable.Present[at]; !slices.Equal(got, want) {
			t.Errorf("the chunk has the leaves %b, want %b", got, want)
		}
	}
	write(t, &m, extent.LeafBlocks, 1, 100)
	expect(0b10)
	m.SetLeaf(m.Chunks[at], 1, nil)
	if _, ok := m.Prepare(&Change{Chunk: at, First: extent.LeafBlocks - 1, N: 2, Entries: []extent.Entry{{Addr: 5}, {Addr: 6}}}); ok {
		t.Fatal("leaf 1 is in memory")
	}
	expect(0b10) // leaf 1 could not be read
	write(t, &m, extent.LeafBlocks-1, 1, 5)
	expect(0b11)
}

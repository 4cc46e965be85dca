package catalog

import (
	"maps"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestAddChunks(t *testing.T) {
	v := &VolumeRecord{ChunkSize: 10, Ranges: []layout.Range{
		{Chunks: 8, Copysets: []layout.CopysetID{3, 1, 2}}, {First: 8, Chunks: 1, Copysets: []layout.CopysetID{1, 4}},
	}}
	got := map[layout.CopysetID]uint64{}
	addChunks(got, v)
	if want := (map[layout.CopysetID]uint64{1: 40, 2: 20, 3: 30, 4: 0}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

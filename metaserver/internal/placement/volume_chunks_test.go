package placement

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestPlaceChunksAvoidsFullCopysets(t *testing.T) {
	for _, test := range []struct{ spacious, chunks, want int }{{20, 1000, 20}, {20, 5, 5}, {1, 1000, 4}, {1, 1, 1}, {0, 1000, 32}} {
		candidates := []Candidate{{ID: 99, Free: 1 << 40}} // has no quorum
		for i := range 32 {
			candidates = append(candidates, Candidate{ID: layout.CopysetID(i), Free: 100, Live: true, NearlyFull: i >= test.spacious})
		}
		place := func() []layout.CopysetID {
			list, err := PlaceChunks("p", candidates, true, uint32(test.chunks), layout.DefaultChunkSize, rand.New(rand.NewPCG(1, 2)))
			if err != nil {
				t.Fatal(err)
			}
			return list
		}
		list := place()
		spacious := slices.DeleteFunc(slices.Clone(list), func(id layout.CopysetID) bool { return int(id) >= test.spacious })
		if len(list) != test.want || len(spacious) != min(test.want, test.spacious) || slices.Contains(list, 99) || !slices.Equal(list, place()) {
			t.Errorf("%+v: got %v, and then %v", test, list, place())
		}
	}
}

func TestCopysetsFollowSize(t *testing.T) {
	for _, test := range []struct {
		size       int64
		chunkSize  uint32
		pool, want int
	}{
		{1 << 30, layout.DefaultChunkSize, 2000, 64},
		{1 << 40, layout.DefaultChunkSize, 2000, 256},
		{1 << 40, chunkSizeMin, 2000, 256},
		{8 << 40, layout.DefaultChunkSize, 2000, 256},
		{8<<40 + 1, layout.DefaultChunkSize, 2000, 257},
		{16 << 40, chunkSizeMax, 2000, 512},
		{64 << 40, layout.DefaultChunkSize, 2000, 1024},
		{64 << 40, layout.DefaultChunkSize, 300, 300},
		{volumeSizeMax, layout.DefaultChunkSize, 2000, 1024},
	} {
		var candidates []Candidate
		for i := range test.pool {
			candidates = append(candidates, Candidate{ID: layout.CopysetID(1 + i), Free: 100, Live: true})
		}
		chunks := uint32(layout.ChunksFor(test.size, test.chunkSize, 1))
		list, err := PlaceChunks("p", candidates, true, chunks, test.chunkSize, rand.New(rand.NewPCG(1, 2)))
		if distinct := slices.Compact(slices.Sorted(slices.Values(list))); err != nil || len(list) != test.want || len(distinct) != test.want {
			t.Errorf("%+v: got %d copysets, %d distinct: %v", test, len(list), len(distinct), err)
		}
	}
}

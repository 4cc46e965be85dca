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
			list, err := PlaceChunks("p", candidates, true, uint32(test.chunks), rand.New(rand.NewPCG(1, 2)))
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

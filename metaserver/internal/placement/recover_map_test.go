package placement

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// grown returns m with some more ranges, as resizes make them.
func grown(rnd *rand.Rand, m layout.Map, resizes int) *layout.Map {
	m.Ranges = slices.Clone(m.Ranges)
	for range resizes {
		r := layout.Range{Chunks: m.StripeCount * uint32(1+rnd.IntN(700))}
		if n := len(m.Ranges); n > 0 {
			r.First = m.Ranges[n-1].First + m.Ranges[n-1].Chunks
		}
		for _, c := range rnd.Perm(300)[:min(1+rnd.IntN(rangeCopysetsMin), int(r.Chunks))] {
			r.Copysets = append(r.Copysets, layout.CopysetID(1+c))
		}
		m.Ranges = append(m.Ranges, r)
	}
	return &m
}

// TestRecover: the backup and the lost history have grown a volume in different ways. Each stored chunk is found, in few ranges.
func TestRecover(t *testing.T) {
	seeds := uint64(200)
	if testing.Short() {
		seeds = 40
	}
	for seed := range seeds {
		rnd := rand.New(rand.NewPCG(seed, 0))
		common := grown(rnd, layout.Map{Volume: 1, Size: 512, ChunkSize: 64 << 10, StripeUnit: 4096, StripeCount: uint32(1 + rnd.IntN(5))}, 1)
		backup, lost := grown(rnd, *common, rnd.IntN(3)), grown(rnd, *common, rnd.IntN(4))
		var stored []StoredChunk
		for chunk, share := uint32(0), 1+rnd.IntN(50); ; chunk++ {
			c, ok := lost.Copyset(chunk)
			if !ok {
				break
			}
			if rnd.IntN(share) == 0 {
				stored = append(stored, StoredChunk{chunk, c})
			}
		}
		got := *backup
		got.Ranges = RecoverMap(backup, stored, []layout.CopysetID{999}, []layout.CopysetID{1, 2, 3})
		if err := got.Validate(); err != nil || !slices.Contains(got.Copysets(), 999) || len(got.Ranges) > len(backup.Ranges)+len(lost.Ranges)+1 {
			t.Fatalf("seed %d: %d ranges of %d and %d: %v", seed, len(got.Ranges), len(backup.Ranges), len(lost.Ranges), err)
		}
		for _, s := range stored {
			if c, _ := got.Copyset(s.Chunk); c != s.Copyset {
				t.Fatalf("seed %d: chunk %d is in copyset %d, and placed in %d", seed, s.Chunk, s.Copyset, c)
			}
		}
		if slices.ContainsFunc(got.Ranges, func(r layout.Range) bool { return r.Chunks%got.StripeCount != 0 }) {
			t.Fatalf("seed %d: a range ends within a stripe", seed)
		}
	}
}

// TestRecoverLongLists: a large range gets its long list back, and many small ranges do not get longer ones.
func TestRecoverLongLists(t *testing.T) {
	for _, test := range []struct{ ranges, chunks, copysets int }{{2, 50_000, rangeCopysetsMax}, {2, 50_000, 700}, {20, 1000, 100}} {
		rnd := rand.New(rand.NewPCG(1, 0))
		m := &layout.Map{StripeCount: 1, Ranges: []layout.Range{{Chunks: 1, Copysets: []layout.CopysetID{1}}}}
		var stored []StoredChunk
		for range test.ranges {
			list := rnd.Perm(2 * rangeCopysetsMax)[:test.copysets]
			for i := range test.chunks {
				stored = append(stored, StoredChunk{uint32(1 + len(stored)), layout.CopysetID(1 + list[i%len(list)])})
			}
		}
		m.Ranges = RecoverMap(m, stored, nil, []layout.CopysetID{1})
		listed := 0
		for _, r := range m.Ranges[1:] {
			listed += len(r.Copysets)
		}
		misplaced := slices.ContainsFunc(stored, func(s StoredChunk) bool { c, _ := m.Copyset(s.Chunk); return c != s.Copyset })
		if misplaced || listed > test.ranges*max(test.copysets, rangeCopysetsMin) {
			t.Errorf("%+v: %d ranges list %d copysets, misplaced chunks: %v", test, len(m.Ranges)-1, listed, misplaced)
		}
	}
}

package replicas

import (
	"math/rand/v2"
	"slices"
	"testing"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const block = layout.BlockSize

// randomMap returns a small volume, often striped, whose size need not be whole stripes.
func randomMap(t *testing.T, rng *rand.Rand) *layout.Map {
	unit := uint32(block << rng.IntN(3))
	m := &layout.Map{Volume: 1, StripeUnit: unit, ChunkSize: unit << rng.IntN(3), StripeCount: 1 + rng.Uint32N(4)}
	stripes := 1 + rng.Uint32N(3)
	m.Size = int64(stripes)*StripeSize(m) - rng.Int64N(StripeSize(m)/block)*block
	m.Ranges = []layout.Range{{Chunks: stripes * m.StripeCount, Copysets: []layout.CopysetID{1, 2, 3}}}
	if err := m.Validate(); err != nil {
		t.Fatal(err)
	}
	return m
}

// The extents of a range and their parts must cover each of its blocks once, at the place that Map.Locate gives.
func TestExtentsAgreeWithMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		m := randomMap(t, rng)
		offset := rng.Int64N(m.Size/block) * block
		blocks := rng.Int64N((m.Size-offset)/block + 1)
		most := block * (1 + rng.Uint32N(8))
		if !Inside(m, offset, blocks*block) || Inside(m, offset, m.Size-offset+block) || Inside(m, offset+512, 0) {
			t.Fatalf("%+v: Inside is wrong at %d", m, offset)
		}
		buffer := Buffer{Offset: offset, Data: make([]byte, blocks*block), CRCs: make([]uint32, blocks)}
		for e := range Extents(m, offset, blocks*block, most) {
			if e.Length == 0 || e.Length > most {
				t.Fatalf("%+v exceeds %d bytes, or is empty", e, most)
			}
			at := e.Offset
			for _, part := range buffer.Parts(m, e) {
				for i := range part.CRCs {
					want, _ := m.Locate(part.Offset+int64(i)*block, block)
					if got := (layout.Extent{Chunk: e.Chunk, Copyset: e.Copyset, Offset: at, Length: block}); got != want {
						t.Fatalf("%+v: got %+v, want %+v", m, got, want)
					}
					part.CRCs[i]++
					part.Data[i*block]++
					at += block
				}
			}
		}
		for i, times := range buffer.CRCs {
			if times != 1 || buffer.Data[i*block] != 1 {
				t.Fatalf("%+v: block %d after offset %d is covered %d times", m, i, offset, times)
			}
		}
	}
}

func TestPlaceOrdersAndJoinsChanges(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 1000 {
		m := randomMap(t, rng)
		stripes := 1 + rng.Uint32N(3)
		var blocks []*chunkv1.ChangedBlocks
		var want []volumeio.Range
		for offset := int64(0); offset < m.Size; offset += block {
			if rng.IntN(4) == 0 {
				continue
			}
			data := rng.IntN(4) != 0
			lost := data && rng.IntN(8) == 0
			e, _ := m.Locate(offset, block)
			blocks = append(blocks, &chunkv1.ChangedBlocks{Chunk: e.Chunk.Index, Offset: e.Offset, Length: block, Allocated: data, Lost: lost})
			last := len(want) - 1
			switch {
			case offset >= int64(stripes)*StripeSize(m):
			case last >= 0 && want[last].Offset+want[last].Length == offset && want[last].Data == data && want[last].Lost == lost:
				want[last].Length += block
			default:
				want = append(want, volumeio.Range{Offset: offset, Length: block, Data: data, Lost: lost})
			}
		}
		rng.Shuffle(len(blocks), func(i, j int) { blocks[i], blocks[j] = blocks[j], blocks[i] })
		if got, ended := Place(m, blocks, stripes); ended != stripes || !slices.Equal(got, want) {
			t.Fatalf("%+v: ended at stripe %d of %d with\n%v, want\n%v", m, ended, stripes, got, want)
		}
	}
}

func TestWithin(t *testing.T) {
	changes := []volumeio.Range{{Length: 10}, {Offset: 10, Length: 20, Data: true, Lost: true}, {Offset: 40, Length: 20}, {Offset: 60, Length: 5}}
	want := []volumeio.Range{{Offset: 15, Length: 15, Data: true, Lost: true}, {Offset: 40, Length: 10}}
	if got := Within(changes, 15, 50); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

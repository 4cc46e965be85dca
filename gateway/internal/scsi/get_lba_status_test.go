package scsi

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
)

// TestLBAStatusInSlabs reads random allocation maps from any block on. Descriptors end with a slab or with the logical
// unit, and say mapped exactly for the slabs with data.
func TestLBAStatusInSlabs(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	for round := range 200 {
		length := uint64(512 << (round % 2 * 3))
		total := 4<<20/length + 3
		config := testConfig(int64(total), int(length))
		config.Limits = lu.LargeUnmapLimits()
		r := newRig(t, config)
		slab := uint64(binary.BigEndian.Uint32(r.good("12 01 B0 00FF 00")[28:]))
		if slab*length != 64<<10 {
			t.Fatalf("slabs of %d blocks", slab)
		}
		for range rnd.IntN(40) {
			at := rnd.IntN(len(r.mem.allocated))
			copy(r.mem.allocated[at:], slices.Repeat([]bool{true}, 1+rnd.IntN(1<<rnd.IntN(7))))
		}
		hasData := func(from, to uint64) bool {
			return slices.Contains(r.mem.allocated[from*length/backend.Block:(to*length+backend.Block-1)/backend.Block], true)
		}
		for next := rnd.Uint64N(3 * slab); next < total; {
			p := r.good(fmt.Sprintf("9E 12 %016X %08X 00 00", next, 8+16*(1+rnd.IntN(20))))
			if len(p) < 24 {
				t.Fatalf("no descriptor at %d", next)
			}
			for d := p[8:]; len(d) > 0; d = d[16:] {
				end := next + uint64(binary.BigEndian.Uint32(d[8:]))
				if binary.BigEndian.Uint64(d) != next || end == next || end%slab != 0 && end != total {
					t.Fatalf("round %d: % X at %d", round, d[:16], next)
				}
				for next < end {
					stop := min(next-next%slab+slab, end)
					if hasData(next, stop) != (d[12] == 0) {
						t.Fatalf("round %d: % X is wrong at %d", round, d[:16], next)
					}
					next = stop
				}
			}
		}
	}
}

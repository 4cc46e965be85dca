package layout

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// TestBlockCRCs: blocks that are summed together have the checksums of single blocks, at any address, and each damaged
// one is found.
func TestBlockCRCs(t *testing.T) {
	all := make([]byte, (2*groupBlocks+4)*BlockSize)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(all)
	for _, skip := range []int{0, 1, 7, 512} {
		want := []uint32{9}
		for n := 0; skip+(n+1)*BlockSize <= len(all); n++ {
			p := all[:skip+(n+1)*BlockSize]
			want = append(want, CRC(p[len(p)-BlockSize:]))
			if got := AppendCRCs([]uint32{9}, p, skip); !slices.Equal(got, want) || VerifyBlocks(p[skip:], want[1:]) != -1 {
				t.Fatalf("%d blocks at %d: %x, want %x", n+1, skip, got, want)
			}
		}
		p := all[skip:][:(len(want)-1)*BlockSize]
		for i := range len(want) - 1 {
			for _, at := range []int{i * BlockSize, (i+1)*BlockSize - 1} {
				p[at] ^= 0x80
				if bad := VerifyBlocks(p, want[1:]); bad != i {
					t.Errorf("damage at byte %d was found in block %d", at, bad)
				}
				p[at] ^= 0x80
			}
		}
	}
}

// BenchmarkBlockCRCs sums 1 MiB, block by block and in groups.
func BenchmarkBlockCRCs(b *testing.B) {
	p := slices.Repeat([]byte{1}, 1<<20)
	crcs := make([]uint32, 1<<20/BlockSize)
	b.Run("single", func(b *testing.B) {
		for b.Loop() {
			for i := range crcs {
				crcs[i] = CRC(p[i*BlockSize:][:BlockSize])
			}
		}
	})
	b.Run("groups", func(b *testing.B) {
		for b.Loop() {
			AppendCRCs(crcs[:0], p, 0)
		}
	})
}

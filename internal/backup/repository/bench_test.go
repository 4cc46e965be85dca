package repository

import (
	"context"
	"fmt"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// discard drops the packs that are written to it, and the data of a restore.
type discard struct{ bucket.Bucket }

func (discard) Put(context.Context, string, []byte) error { return nil }

func (discard) Write(context.Context, int64, []byte, []uint32) error { return nil }

func (discard) Zero(context.Context, int64, int64) error { return nil }

// BenchmarkSlice measures the processing alone, without a network or a disk.
func BenchmarkSlice(b *testing.B) {
	for _, kind := range []string{"random", "text"} {
		s := newSite(b)
		v := newVolume(128 * mib)
		s.pool = NewPool(MemoryDefault)
		v.fill(s.rng, 0, v.size, noise)
		for n := int64(0); kind == "text" && n < v.size/blockSize; n++ {
			var rows []byte
			for len(rows) < blockSize {
				rows = fmt.Appendf(rows, "%d,customer %d,order shipped,%d.%02d\n", n, s.rng.IntN(1e6), s.rng.IntN(500), s.rng.IntN(100))
			}
			v.blocks[n] = (*block)(rows)
		}
		full := s.backup(v, Ref{})
		b.Run("backup/"+kind, func(b *testing.B) {
			b.SetBytes(v.size)
			spec := s.spec(clusterA, v, Ref{})
			state := must(s.PlanBackup(b.Context(), spec)).State
			for b.Loop() {
				must(s.through(discard{s.mem}).BackupSlice(b.Context(), spec, state, 0, nil))
			}
		})
		b.Run("restore/"+kind, func(b *testing.B) {
			b.SetBytes(v.size)
			for b.Loop() {
				must(0, s.RestoreSlice(b.Context(), RestoreSpec{Backup: full.Ref, To: discard{}, Size: v.size}, 0, nil))
			}
		})
	}
}

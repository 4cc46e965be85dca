package blockstore

import (
	"flag"
	"math/rand/v2"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

var deleteGiB = flag.Int("delete-gib", 4, "size of the volume of BenchmarkDeleteVolume, in GiB")

// scatter writes each block of a volume by itself, in random order within 256 MiB.
func scatter(tb testing.TB, c *Copyset, v layout.VolumeID, size uint64) {
	const window = 256 << 20 / layout.BlockSize
	rng := rand.New(rand.NewPCG(1, 2))
	data := make([]byte, layout.BlockSize)
	for first := uint64(0); first < size/layout.BlockSize; first += window {
		for _, i := range rng.Perm(window) {
			at := (first + uint64(i)) * layout.BlockSize
			ch := layout.ChunkID{Volume: v, Index: uint32(at / layout.DefaultChunkSize)}
			if err := c.Write(ch, uint32(at%layout.DefaultChunkSize), data, nil); err != nil {
				tb.Fatal(err)
			}
			select {
			case <-c.s.Pressure():
				mustCommit(tb, c.s, c.Freeze(nil))
			default:
			}
		}
	}
	mustCommit(tb, c.s, c.Freeze(nil))
}

// BenchmarkDeleteVolume deletes a volume whose blocks lie scattered while another volume of the copyset is read. It reports for how long
// the owner of the copyset was held up, the longest read, also in the second before, and after how long all blocks are free. The data itself goes nowhere.
func BenchmarkDeleteVolume(b *testing.B) {
	const chunk, lookEvery = 1 << 20, 10 * time.Millisecond
	for b.Loop() {
		s, err := Open(dropFS{vfs.OS()}, path.Join(b.TempDir(), "store"), testID, DefaultOptions())
		if err != nil {
			b.Fatal(err)
		}
		c := create(b, s, 1)
		other := layout.ChunkID{Volume: 2}
		if err := c.Write(other, 0, make([]byte, chunk), nil); err != nil {
			b.Fatal(err)
		}
		scatter(b, c, 1, uint64(*deleteGiB)<<30)
		var most atomic.Int64 // the longest read
		over, ended := make(chan struct{}, 1), make(chan struct{})
		go func() {
			defer close(ended)
			p := make([]byte, layout.BlockSize)
			for i := uint32(0); len(over) == 0; i++ {
				begin := time.Now()
				if _, err := c.Read(other, i*layout.BlockSize%chunk, p, nil); err != nil {
					b.Error(err)
				}
				most.Store(max(most.Load(), int64(time.Since(begin))))
			}
		}()
		ms := func(d time.Duration, what string) { b.ReportMetric(d.Seconds()*1000, what) }
		time.Sleep(time.Second)
		ms(time.Duration(most.Swap(0)), "ms-longest-read-before")
		begin := time.Now()
		if err := c.DeleteVolume(1); err != nil {
			b.Fatal(err)
		}
		ms(time.Since(begin), "ms-owner")
		mustCommit(b, s, c.Freeze(nil))
		for s.Usage().PendingFree > 0 {
			time.Sleep(lookEvery)
		}
		ms(time.Since(begin), "ms-all-free")
		ms(time.Duration(most.Load()), "ms-longest-read")
		over <- struct{}{}
		<-ended
		if err := s.Close(); err != nil {
			b.Fatal(err)
		}
	}
}

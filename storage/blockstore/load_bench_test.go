package blockstore

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

var (
	largeGiB     = flag.String("large-gib", "4,64", "sizes of the disks of BenchmarkLarge, in GiB; the index takes 3 MiB per GiB")
	largeMaps    = flag.Int64("large-maps-mib", 32, "Options.CacheSize of BenchmarkLarge, in MiB; the maps take 4.75 MiB per GiB")
	largeIndex   = flag.Int64("large-index-mib", DefaultIndexCacheSize>>20, "Options.IndexCacheSize of BenchmarkLarge, in MiB")
	largeWrites  = flag.Int("large-writes", 200000, "writes that BenchmarkLarge measures, after half as many to warm up")
	largeSync    = flag.Duration("large-sync", 500*time.Microsecond, "duration of a sync of the raft log in BenchmarkLarge")
	largePreload = flag.Bool("large-preload", true, "BenchmarkLarge preloads the maps during the sync")
	restartGiB   = flag.Int("restart-gib", 256, "size of the disk of BenchmarkRestart, in GiB")

	largeDir = flag.String("large-dir", "", "directory in which BenchmarkLarge and BenchmarkRestart keep their stores for the next run; empty: a temporary one")
)

const (
	largeCopysets = 16
	chunkBlocks   = layout.DefaultChunkSize / layout.BlockSize
	// largeDepth is the number of writes that share a sync of the raft log.
	largeDepth = 32
)

// BenchmarkLarge measures full disks on which no two blocks are adjacent: 4 KiB random writes, and a restart after
// them. The index is synthetic and the data file is sparse, so only the index takes space. The default cache is scaled
// down, so that the maps of the first disk fit and those of the second do not. The first open of a new store reads all
// leaves, as after an upgrade.
func BenchmarkLarge(b *testing.B) {
	for size := range strings.SplitSeq(*largeGiB, ",") {
		gib, err := strconv.Atoi(size)
		if err != nil || gib < 1 {
			b.Fatalf("-large-gib: %q is not a number of GiB", size)
		}
		b.Run(fmt.Sprintf("disk=%dGiB", gib), func(b *testing.B) {
			d := newLargeDisk(b, "leaves", gib, (*largeDisk).fill)
			for b.Loop() {
				d.open(b, "open")
				d.write(b, *largeWrites/2)
				d.measureWrites(b, *largeWrites)
				d.close(b)
				d.open(b, "restart")
				b.ReportMetric(float64(d.s.index.Size())/(1<<20), "index-MiB")
				d.close(b)
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

// BenchmarkRestart opens a disk of -restart-gib with the page cache cold, and the summary at its worst: the bitmap is
// random, and the journal nearly at its longest. The store has no leaves, which Open does not read, so 4 TiB take less
// than 1 GiB.
func BenchmarkRestart(b *testing.B) {
	if checkSummary {
		b.Skip("with the tag invariants, Open compares the summary with the leaves")
	}
	d := newLargeDisk(b, "summary", *restartGiB, (*largeDisk).fillSummary)
	for b.Loop() {
		files, err := filepath.Glob(path.Join(d.dir, "index", "*"))
		check(b, err)
		for _, name := range files {
			f, err := os.Open(name)
			check(b, err)
			check(b, errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()))
		}
		before := heap()
		d.open(b, "restart")
		b.ReportMetric(float64(heap()-before)/(1<<20), "heap-MiB")
		b.ReportMetric(float64(d.s.Space().Volumes[1].Content)/(1<<30), "used-GiB")
		d.close(b)
	}
	b.ReportMetric(0, "ns/op")
}

// fillSummary creates a store with nothing but a summary, in which seven of eight blocks are in use.
func (d *largeDisk) fillSummary(b *testing.B, dir string) {
	b.Helper()
	s, err := Open(dropFS{vfs.OS()}, dir, testID, d.opts)
	check(b, err)
	incarnation := create(b, s, 1).content.Incarnation()
	used := allocator.NewBitmap(extent.Addr(d.blocks))
	for i := 1; i < len(used); i++ {
		used[i] = d.rng.Uint64() | d.rng.Uint64() | d.rng.Uint64()
	}
	batch := s.index.DB.NewBatch()
	j, err := summary.Replace(batch, used)
	check(b, errors.Join(err, s.index.Write(batch)))
	runs := make([]extent.Run, 1<<14)
	// A cycle writes the pages and half as much journal. Stop shortly before the end of the second.
	for written := 0; written < 8*len(used)*28/10; {
		for i := range runs {
			runs[i] = extent.Run{Start: extent.Addr(1 + d.rng.Uint64N(d.blocks-1)), N: 1}
		}
		j.Free(runs[:len(runs)/8])
		j.Use(runs[len(runs)/8:])
		batch = s.index.DB.NewBatch()
		check(b, j.AddTo(batch))
		written += batch.Len()
		check(b, s.index.Commit(batch))
	}
	m := extentmap.NewSummary()
	m.Counts[1] = extentmap.Counts{Usage: int64(used.Count())}
	for i := range uint32(d.blocks / chunkBlocks) {
		m.Present[layout.ChunkID{Volume: 1, Index: i}] = []uint64{^uint64(0)}
	}
	batch = s.index.DB.NewBatch()
	check(b, errors.Join(summary.AddMap(batch, incarnation, m), s.index.Write(batch), s.Close()))
	check(b, os.Truncate(path.Join(dir, disk.BlocksName), int64(d.blocks)*layout.BlockSize))
}

// largeDisk is a store of BenchmarkLarge. It has one volume, whose chunks are dealt to the copysets in turn.
type largeDisk struct {
	dir    string
	opts   Options
	blocks uint64
	rng    *rand.Rand
	s      *Store
	sets   []*Copyset
}

// newLargeDisk returns the store of a kind and size, and calls fill unless an earlier run has left it.
func newLargeDisk(b *testing.B, kind string, gib int, fill func(d *largeDisk, b *testing.B, dir string)) *largeDisk {
	b.Helper()
	d := &largeDisk{dir: *largeDir, opts: DefaultOptions(), blocks: uint64(gib) << 30 / layout.BlockSize}
	d.opts.CacheSize = *largeMaps << 20
	d.opts.IndexCacheSize = *largeIndex << 20
	d.rng = rand.New(rand.NewPCG(rand.Uint64(), 2)) // a store that is reused gets other writes
	if d.dir == "" {
		d.dir = b.TempDir()
	}
	d.dir = path.Join(d.dir, fmt.Sprintf("%s-%dGiB", kind, gib))
	if _, err := os.Stat(d.dir); err != nil {
		partial := d.dir + ".partial"
		check(b, os.RemoveAll(partial))
		fill(d, b, partial)
		check(b, os.Rename(partial, d.dir))
	}
	return d
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// fill creates the store in dir, and writes its leaves directly to the index.
func (d *largeDisk) fill(b *testing.B, dir string) {
	b.Helper()
	s, err := Open(dropFS{vfs.OS()}, dir, testID, d.opts)
	check(b, err)
	batch := s.index.DB.NewBatch()
	var key, value []byte
	var l extent.Leaf
	for set := range uint64(largeCopysets) {
		incarnation := create(b, s, layout.CopysetID(set+1)).content.Incarnation()
		for chunk := set; chunk < d.blocks/chunkBlocks; chunk += largeCopysets {
			for i := range uint64(chunkBlocks / extent.LeafBlocks) {
				for j := range uint64(extent.LeafBlocks) {
					at := (chunk*chunkBlocks + i*extent.LeafBlocks + j) * 0x9e3779b1 % d.blocks // a permutation: the factor is prime
					l.Set(uint32(j), extent.Entry{Addr: extent.Addr(at + 1), CRC: d.rng.Uint32()})
				}
				id := extent.LeafID{Chunk: layout.ChunkID{Volume: 1, Index: uint32(chunk)}, Index: uint32(i)}
				key = extent.AppendLeafKey(key[:0], incarnation, id)
				value = l.AppendTo(value[:0])
				check(b, batch.Set(key, value, nil))
			}
			if batch.Len() > 4<<20 {
				check(b, s.index.Commit(batch))
				batch = s.index.DB.NewBatch()
			}
		}
	}
	check(b, batch.Delete(summary.MarkerKey(), nil)) // the first Open reads all leaves, as after an upgrade
	check(b, s.index.Write(batch))
	check(b, s.index.DB.Compact(b.Context(), []byte{0}, []byte{0xff}, false))
	check(b, s.Close())
	check(b, os.Truncate(path.Join(dir, disk.BlocksName), int64(d.blocks+1)*layout.BlockSize))
}

// cpuTime returns the CPU time of the process or of the calling thread.
func cpuTime(clock int32) time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(clock, &t) // both clocks exist
	return time.Duration(t.Nano())
}

// open opens the store, and reports the time until it can be written to.
func (d *largeDisk) open(b *testing.B, metric string) {
	b.Helper()
	runtime.GC()
	start := time.Now()
	cpu := cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)
	s, err := Open(dropFS{vfs.OS()}, d.dir, testID, d.opts)
	check(b, err)
	s.Usage() // finds the holes
	b.ReportMetric(time.Since(start).Seconds()*1e3, metric+"-ms")
	b.ReportMetric((cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID)-cpu).Seconds()*1e3, metric+"-cpu-ms")
	d.s = s
	d.sets = nil
	for _, id := range s.Copysets() {
		c, err := s.Copyset(id)
		check(b, err)
		d.sets = append(d.sets, c)
	}
}

func (d *largeDisk) close(b *testing.B) {
	b.Helper()
	check(b, d.s.Close())
	d.s, d.sets = nil, nil
}

// write applies n random writes, with checkpoints when the store asks and at the end. It returns the CPU time of the
// applier, which makes no checkpoints.
func (d *largeDisk) write(b *testing.B, n int) (applier time.Duration) {
	b.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	data, crc := make([]byte, layout.BlockSize), make([]uint32, 1)
	place := func(block uint64) (*Copyset, layout.ChunkID, uint32) {
		chunk := block / chunkBlocks
		return d.sets[chunk%largeCopysets], layout.ChunkID{Volume: 1, Index: uint32(chunk)}, uint32(block % chunkBlocks * layout.BlockSize)
	}
	var blocks [largeDepth]uint64
	for ; n > 0; n -= largeDepth {
		for i := range blocks {
			blocks[i] = d.rng.Uint64N(d.blocks)
		}
		if *largePreload {
			for _, block := range blocks {
				c, ch, off := place(block)
				c.Preload(ch, off, layout.BlockSize)
			}
		}
		time.Sleep(*largeSync)
		start := cpuTime(unix.CLOCK_THREAD_CPUTIME_ID)
		for _, block := range blocks[:min(n, largeDepth)] {
			c, ch, off := place(block)
			crc[0] = d.rng.Uint32()
			if err := c.Write(ch, off, data, crc); err != nil {
				b.Fatal(err)
			}
		}
		applier += cpuTime(unix.CLOCK_THREAD_CPUTIME_ID) - start
		select {
		case <-d.s.Pressure():
			d.checkpoint(b)
		default:
		}
	}
	d.checkpoint(b)
	return applier
}

func (d *largeDisk) checkpoint(b *testing.B) {
	b.Helper()
	var all []*Frozen
	for _, c := range d.sets {
		all = append(all, c.Freeze(nil))
	}
	mustCommit(b, d.s, all...)
}

// measureWrites reports the costs of a write, as the mean of n.
func (d *largeDisk) measureWrites(b *testing.B, n int) {
	b.Helper()
	if n == 0 {
		return
	}
	counters := func() map[string]float64 {
		var mem runtime.MemStats
		runtime.ReadMemStats(&mem)
		flushed, compacted := indexWrites(d.s)
		return map[string]float64{
			"cpu-µs": cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID).Seconds() * 1e6, "allocs": float64(mem.Mallocs),
			"map-misses": float64(d.s.MapCache().Misses), "preloads": float64(d.s.MapCache().Preloads),
			"index-misses": float64(d.s.IndexCache().Misses),
			"flushed-B":    float64(flushed), "compacted-B": float64(compacted),
		}
	}
	before := counters()
	b.ReportMetric(d.write(b, n).Seconds()*1e6/float64(n), "applier-µs/write")
	for name, v := range counters() {
		b.ReportMetric((v-before[name])/float64(n), name+"/write")
	}
}

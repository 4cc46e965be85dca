package defrag

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// countingFS is a file system of a given size whose data file counts its I/Os. That file stores only its header, and
// reads as zeroes, so a disk of zeroes takes no memory.
type countingFS struct {
	vfs.FS
	total                             int64
	size, holes, index, reads, writes atomic.Int64
}

func (d *countingFS) Open(name string, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := d.FS.Open(name, flags&^vfs.Direct)
	if err == nil && path.Base(name) == "blocks" {
		f = countingFile{f, d}
	}
	return f, err
}

func (d *countingFS) Stat(name string) (vfs.Info, error) {
	info, err := d.FS.Stat(name)
	if path.Base(name) == "blocks" {
		info.Size = d.size.Load()
		info.Allocated = info.Size - d.holes.Load()
	}
	return info, err
}

func (d *countingFS) Space(string) (vfs.Space, error) {
	return vfs.Space{Total: d.total, Free: d.total - d.size.Load() + d.holes.Load() - d.index.Load()}, nil
}

type countingFile struct {
	vfs.File
	fs *countingFS
}

func (f countingFile) WriteAt(p []byte, off int64) (int, error) {
	if off == 0 {
		f.fs.size.CompareAndSwap(0, int64(len(p)))
		return f.File.WriteAt(p, off)
	}
	f.fs.writes.Add(1)
	return len(p), nil
}

func (f countingFile) ReadAt(p []byte, off int64) (int, error) {
	if off == 0 {
		return f.File.ReadAt(p, off)
	}
	f.fs.reads.Add(1)
	clear(p)
	return len(p), nil
}

func (f countingFile) Size() (int64, error) { return f.fs.size.Load(), nil }

func (f countingFile) Preallocate(off, n int64, keepSize bool) error {
	if keepSize {
		f.fs.holes.Add(-n)
	} else {
		f.fs.size.Store(max(f.fs.size.Load(), off+n))
	}
	return nil
}

func (f countingFile) PunchHole(off, n int64) error {
	if off < f.fs.size.Load() {
		f.fs.holes.Add(n)
	}
	return nil
}

// workload describes the hosts of an aged disk. They overwrite 3 % of its data a day.
type workload struct {
	// percent is how full the disk is.
	percent int64
	// kib are the sizes of the small writes. Another tenth of the bytes trim a MiB and write it again.
	kib []int64
	// skewed sends 80 % of the writes to a fifth of the data.
	skewed bool
	// A snapshot is taken after each snapshotHours, unless that is 0, and the last snapshots are kept.
	snapshotHours, snapshots uint64
}

// tally counts operations and their I/Os.
type tally struct{ operations, ios int64 }

func (t tally) average() float64 { return float64(t.ios) / float64(t.operations) }

// costs are the I/Os of the data file in a period.
type costs struct {
	// smallWrite includes the checkpoints. All others but background are for one MiB.
	smallWrite, largeWrite, read, scrub, send, receive, background tally
	// written and moved are the bytes of hosts and of the defragmenter.
	written, moved int64
}

// agedDisk is a real store with one volume, in virtual time. It implements Disk.
type agedDisk struct {
	testDisk
	workload
	files *countingFS
	sets  []*blockstore.Copyset
	// data is the size of the volume, and untrimmed the bytes of small writes since the last trim.
	data, untrimmed int64
	hour            uint64
	// logged are the blocks that a raft log would hold until the next checkpoint.
	logged       [][]blockstore.Blocks
	random       *rand.Rand
	zeroes       []byte
	crcs         []uint32
	defragmenter *Defragmenter
	costs        costs
}

// newAgedDisk fills a disk in order. The reserve and the growth step are a thousandth of it.
func newAgedDisk(t testing.TB, size int64, w workload) *agedDisk {
	a := &agedDisk{workload: w, files: &countingFS{FS: vfstest.NewMem(), total: size}, random: rand.New(rand.NewPCG(1, 2)), zeroes: vfs.Aligned(mib)}
	a.t = t
	a.data = size * w.percent / 100 / mib * mib
	a.crcs = layout.AppendCRCs(nil, a.zeroes, 0)
	part := max(size>>30, 1) * mib
	opts := blockstore.Options{Reserve: part, GrowStep: part, FlushWriters: 1, IndexFS: pebblevfs.NewMem()}
	var err error
	a.store, err = blockstore.Open(a.files, "/store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1}, opts)
	a.must(err)
	t.Cleanup(func() { a.must(a.store.Close()) })
	a.defragmenter = New(Config{RateMax: 64 * mib, CheckpointEvery: time.Hour, Logger: zap.NewNop()}, a.store, a)

	for id := range layout.CopysetID(10) {
		c, err := a.store.Create(id + 1)
		a.must(err)
		a.sets = append(a.sets, c)
	}
	for at := int64(0); at < a.data; at += mib {
		a.write(at, mib)
	}
	a.checkpoint()
	return a
}

// startDefragmenter runs the defragmenter until the test ends. Its passes begin between the hours, when the hosts write.
func (a *agedDisk) startDefragmenter() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { a.defragmenter.Run(ctx) })
	a.t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
	time.Sleep(time.Hour / 2)
}

// count adds the I/Os of fn to a tally.
func (a *agedDisk) count(to *tally, operations int64, fn func()) {
	before := a.files.reads.Load() + a.files.writes.Load()
	fn()
	to.ios += a.files.reads.Load() + a.files.writes.Load() - before
	to.operations += operations
}

// place returns where an offset of the volume is stored.
func (a *agedDisk) place(at int64) (*blockstore.Copyset, layout.ChunkID, uint32) {
	index := at / layout.DefaultChunkSize
	return a.sets[int(index)%len(a.sets)], chunk(uint32(index)), uint32(at % layout.DefaultChunkSize)
}

// write writes as a chunkserver does, whose raft log puts large payloads into the data file.
func (a *agedDisk) write(at, n int64) {
	c, ch, off := a.place(at)
	data, crcs := a.zeroes[:n], a.crcs[:n/layout.BlockSize]
	a.costs.written += n
	if n < blockstore.DefaultDeferBelow {
		a.must(c.Write(ch, off, data, crcs))
		return
	}
	runs, err := a.store.StoreBlocks(data)
	a.must(err)
	a.must(c.Adopt(ch, off, data, crcs, runs))
	a.logged = append(a.logged, runs)
}

func (a *agedDisk) checkpoint() {
	var all []*blockstore.Frozen
	for _, c := range a.sets {
		all = append(all, c.Freeze(nil))
	}
	a.must(a.store.Commit(all))
	for _, runs := range a.logged {
		a.store.ReleaseBlocks(runs)
	}
	a.logged = nil
	a.files.index.Store(a.store.Space().Index)
	a.store.RestoreReserve()
}

// somewhere returns the offset of a random write of n bytes.
func (a *agedDisk) somewhere(n int64) int64 {
	span := a.data
	if a.skewed && a.random.IntN(4) != 0 {
		span /= 5
	}
	return a.random.Int64N(span/n) * n
}

// writeOnce makes a small write, or trims and writes a MiB if that is due.
func (a *agedDisk) writeOnce() {
	if a.untrimmed < 9*mib {
		n := a.kib[a.random.IntN(len(a.kib))] << 10
		a.untrimmed += n
		a.count(&a.costs.smallWrite, 1, func() { a.write(a.somewhere(n), n) })
		return
	}
	a.untrimmed = 0
	at := a.somewhere(mib)
	c, ch, off := a.place(at)
	a.must(c.Discard(ch, off, mib))
	a.count(&a.costs.largeWrite, 1, func() { a.write(at, mib) })
}

// rotateSnapshots takes a snapshot if one is due, and deletes the oldest.
func (a *agedDisk) rotateSnapshots() {
	if a.snapshotHours == 0 || a.hour%a.snapshotHours != 0 {
		return
	}
	n := a.hour / a.snapshotHours
	for _, c := range a.sets {
		h := c.History()
		a.must(h.Take(1, n))
		if n > a.snapshots {
			a.must(h.Drop(1, n-a.snapshots))
		}
		for len(h.Unswept()) > 0 {
			a.must(h.Sweep(1, blockstore.SweepLeaves))
		}
	}
}

// age runs the workload for so many days, and returns its costs. It measures reads 20 times along the way.
func (a *agedDisk) age(days int64) costs {
	a.costs = costs{}
	moved := a.defragmenter.Stats().Moved
	hours := 24 * days
	for hour := int64(1); hour <= hours; hour++ {
		a.mu.Lock()
		a.hour++
		for a.costs.written < a.data*3/100*hour/24 {
			a.writeOnce()
		}
		a.rotateSnapshots()
		a.count(&a.costs.smallWrite, 0, a.checkpoint)
		if hour*20/hours != (hour-1)*20/hours {
			a.measureReads()
			a.measureCopy()
		}
		a.mu.Unlock()
		a.count(&a.costs.background, 0, func() { time.Sleep(time.Hour) })
	}
	a.costs.moved = a.defragmenter.Stats().Moved - moved
	a.costs.background.operations = a.costs.smallWrite.operations + a.costs.largeWrite.operations
	return a.costs
}

// measureReads reads and scrubs random MiBs.
func (a *agedDisk) measureReads() {
	for range 20 {
		c, ch, off := a.place(a.random.Int64N(a.data/mib) * mib)
		a.count(&a.costs.read, 1, func() {
			_, err := c.Read(ch, off, a.zeroes, nil)
			a.must(err)
		})
		a.count(&a.costs.scrub, 1, func() {
			_, err := c.Verify(ch, off/layout.BlockSize)
			a.must(err)
		})
	}
}

// measureCopy sends the first 8 MiB of a replica to its own disk.
func (a *agedDisk) measureCopy() {
	c := a.sets[a.random.IntN(len(a.sets))]
	im, err := c.Image(nil)
	a.must(err)
	defer im.Close()
	in, err := a.store.NewInstaller(c.ID())
	a.must(err)
	defer in.Abort()

	var part blockstore.ImagePart
	sent := 0
	for sent < 8*mib {
		a.count(&a.costs.send, 0, func() { err = im.NextPart(&part, false) })
		if errors.Is(err, io.EOF) {
			break
		}
		a.must(err)
		a.count(&a.costs.receive, 0, func() { a.must(in.WritePart(part.Frames, part.Data)) })
		sent += len(part.Data)
	}
	a.costs.send.operations += int64(sent / mib)
	a.costs.receive.operations += int64(sent / mib)
}

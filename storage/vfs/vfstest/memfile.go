package vfstest

import (
	"bytes"
	"io"
	iofs "io/fs"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// PageSize is the unit of allocation of a Mem, in bytes.
	PageSize = 4096
	// memWriteback is how many bytes of unsynced writes a file may have. Above it the Mem writes all of them back, as a
	// kernel may do at any time.
	memWriteback = 64 << 20
)

// page is the content of PageSize bytes. A frozen page is shared (with the durable content or another Mem) and never
// changed.
type page struct {
	b      [PageSize]byte
	frozen bool
}

// memPages maps page numbers to contents; a nil page is allocated and reads as zero, a missing one is a hole.
type memPages map[int64]*page

// memChange is one unsynced operation: data was written at off, or [off, end) was zeroed.
type memChange struct {
	off, end int64
	data     []byte // nil: zeroed
	size     int64  // file size after the change
	resized  bool
}

// memData is the content of a file: the visible content, the durable content, and the changes between the two, in
// order.
type memData struct {
	pages memPages
	size  int64

	stable     memPages
	stableSize int64

	changes      []memChange
	changedBytes int
	// touched lists for each page the changes that overlap it, ascending.
	touched map[int64][]int32
}

func newMemData() memData {
	return memData{pages: memPages{}, stable: memPages{}, touched: map[int64][]int32{}}
}

// sync makes the content durable.
func (d *memData) sync() {
	for i := range d.touched {
		if p, ok := d.pages[i]; ok {
			if p != nil {
				p.frozen = true
			}
			d.stable[i] = p
		} else {
			delete(d.stable, i)
		}
	}
	d.stableSize = d.size
	d.changes = nil
	d.changedBytes = 0
	clear(d.touched)
}

// record logs a change that is about to be applied.
func (d *memData) record(c memChange) {
	c.resized = c.size != d.size
	d.changes = append(d.changes, c)
	d.changedBytes += len(c.data)
	d.size = c.size
}

func (d *memData) touch(i int64) { d.touched[i] = append(d.touched[i], int32(len(d.changes)-1)) }

// writable returns page i, allocated or copied so that it may be modified.
func (d *memData) writable(i int64) *page {
	p := d.pages[i]
	if p == nil || p.frozen {
		q := &page{}
		if p != nil {
			q.b = p.b
		}
		d.pages[i], p = q, q
	}
	return p
}

// memZeros is the data of all writes of zeros. They are most of what a new raft log writes, and need no memory.
var memZeros [4 << 20]byte

func (d *memData) write(b []byte, off int64) {
	end := off + int64(len(b))
	data := memZeros[:min(len(b), len(memZeros))]
	zeros := bytes.Equal(b, data)
	if !zeros {
		data = bytes.Clone(b)
	}
	d.record(memChange{off: off, end: end, data: data, size: max(d.size, end)})
	for i := off / PageSize; i*PageSize < end; i++ {
		d.touch(i)
		if zeros && d.pages[i] == nil {
			d.pages[i] = nil // allocates a hole
			continue
		}
		at := max(off, i*PageSize)
		copy(d.writable(i).b[at-i*PageSize:], b[at-off:])
	}
	if d.changedBytes > memWriteback {
		d.sync()
	}
}

// zero clears [off, end), frees the pages wholly inside and sets the size.
func (d *memData) zero(off, end, size int64) {
	d.record(memChange{off: off, end: end, size: size})
	for i := range d.pages {
		lo, hi := i*PageSize, (i+1)*PageSize
		if hi <= off || lo >= end {
			continue
		}
		d.touch(i)
		if off <= lo && hi <= end {
			delete(d.pages, i)
			continue
		}
		clear(d.writable(i).b[max(off, lo)-lo : min(end, hi)-lo])
	}
}

// reserve allocates the pages of [off, end).
func (d *memData) reserve(off, end, size int64) {
	d.record(memChange{off: off, end: off, size: size})
	for i := off / PageSize; i*PageSize < end; i++ {
		if _, ok := d.pages[i]; !ok {
			d.touch(i)
			d.pages[i] = nil
		}
	}
}

func (d *memData) read(p []byte, off int64) int {
	if off >= d.size {
		return 0
	}
	p = p[:min(int64(len(p)), d.size-off)]
	for n := 0; n < len(p); {
		at := off + int64(n)
		in := at % PageSize
		part := p[n:min(len(p), n+int(PageSize-in))]
		if pg := d.pages[at/PageSize]; pg != nil {
			copy(part, pg.b[in:])
		} else {
			clear(part)
		}
		n += len(part)
	}
	return len(p)
}

// memFile is an open file of a Mem. closed is guarded by the Mem's mutex; the other fields are immutable.
type memFile struct {
	fs     *Mem
	node   *memNode
	name   string
	write  bool
	direct bool
	closed bool
}

func (f *memFile) checkLocked(op string, write bool, off, length int64) error {
	switch {
	case f.closed:
		return pathErr(op, f.name, iofs.ErrClosed)
	case write && !f.write:
		return pathErr(op, f.name, syscall.EBADF)
	case off < 0 || length < 0 || off+length < off:
		return pathErr(op, f.name, syscall.EINVAL)
	}
	return nil
}

// change applies one change to the content and accounts for the space. If alloc is set, the range must fit in the free
// space.
func (f *memFile) change(op string, off, length int64, alloc bool, run func(d *memData)) error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked(op, true, off, length); err != nil {
		return err
	}
	d := &f.node.memData
	if alloc {
		need := int64(0)
		for i := off / PageSize; i*PageSize < off+length; i++ {
			if _, ok := d.pages[i]; !ok {
				need++
			}
		}
		if need > 0 && (f.fs.mu.used+need)*PageSize > f.fs.mu.capacity {
			return pathErr(op, f.name, syscall.ENOSPC)
		}
	}
	before := len(d.pages)
	run(d)
	if f.node.links > 0 {
		f.fs.mu.used += int64(len(d.pages) - before)
	}
	return nil
}

func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	if f.direct && !vfs.IsAligned(p, off) {
		return 0, pathErr("read", f.name, syscall.EINVAL)
	}
	f.fs.mu.RLock()
	defer f.fs.mu.RUnlock()
	if err := f.checkLocked("read", false, off, int64(len(p))); err != nil {
		return 0, err
	}
	n := f.node.read(p, off)
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Cached implements CacheReader. A Mem has no page cache, so callers take their path for cold data.
func (f *memFile) Cached(_, _ int64) bool { return false }

// ReadCached implements CacheReader. No read of a Mem waits.
func (f *memFile) ReadCached(p []byte, off int64) bool {
	_, err := f.ReadAt(p, off)
	return err == nil && !f.direct
}

// ReadBatch implements BatchReader.
func (f *memFile) ReadBatch(ranges []vfs.Range) bool {
	for i := range ranges {
		_, ranges[i].Err = f.ReadAt(ranges[i].Data, ranges[i].Offset)
	}
	return f.direct
}

// NewReadQueue implements QueueReader.
func (f *memFile) NewReadQueue() vfs.ReadQueue {
	if !f.direct {
		return nil
	}
	return newGoroutineQueue(f.ReadAt)
}

func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	if f.direct && !vfs.IsAligned(p, off) {
		return 0, pathErr("write", f.name, syscall.EINVAL)
	}
	if err := f.change("write", off, int64(len(p)), true, func(d *memData) {
		if len(p) > 0 {
			d.write(p, off)
		}
	}); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (f *memFile) Sync() error {
	return f.change("sync", 0, 0, false, func(d *memData) { d.sync() })
}

func (f *memFile) Truncate(size int64) error {
	return f.change("truncate", size, 0, false, func(d *memData) { d.zero(size, max(size, d.size), size) })
}

func (f *memFile) Size() (int64, error) {
	f.fs.mu.RLock()
	defer f.fs.mu.RUnlock()
	if err := f.checkLocked("stat", false, 0, 0); err != nil {
		return 0, err
	}
	return f.node.size, nil
}

func (f *memFile) Preallocate(off, length int64, keepSize bool) error {
	if length == 0 {
		return pathErr("fallocate", f.name, syscall.EINVAL)
	}
	return f.change("fallocate", off, length, true, func(d *memData) {
		size := max(d.size, off+length)
		if keepSize {
			size = d.size
		}
		d.reserve(off, off+length, size)
	})
}

func (f *memFile) PunchHole(off, length int64) error {
	if length == 0 {
		return pathErr("fallocate", f.name, syscall.EINVAL)
	}
	return f.change("fallocate", off, length, false, func(d *memData) { d.zero(off, off+length, d.size) })
}

func (f *memFile) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.closed {
		return pathErr("close", f.name, iofs.ErrClosed)
	}
	f.closed = true
	return nil
}

// ListHoles implements HoleLister.
func (f *memFile) ListHoles(found func(off, length int64)) error {
	holes, err := f.holes()
	for _, h := range holes {
		found(h[0], h[1]-h[0])
	}
	return err
}

// holes returns the start and the end of each hole.
func (f *memFile) holes() (holes [][2]int64, err error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if err := f.checkLocked("fiemap", false, 0, 0); err != nil {
		return nil, err
	}

	d := &f.node.memData
	for at := int64(0); at < d.size; at += PageSize {
		if _, allocated := d.pages[at/PageSize]; allocated {
			continue
		}
		if len(holes) == 0 || holes[len(holes)-1][1] != at {
			holes = append(holes, [2]int64{at, at})
		}
		holes[len(holes)-1][1] = min(at+PageSize, d.size)
	}
	return holes, nil
}

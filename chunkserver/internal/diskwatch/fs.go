package diskwatch

import (
	"io"
	"strings"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// logSuffix is the file name suffix of raft log segments. A spare that becomes a segment is reopened without
// vfs.Direct.
const logSuffix = ".log"

// LogFS returns an instrumented file system for the raft log.
func (w *Watch) LogFS(below vfs.FS) vfs.FS { return &watchedFS{FS: below, w: w, log: true} }

// DataFS returns an instrumented file system for the data and everything else.
func (w *Watch) DataFS(below vfs.FS) vfs.FS { return &watchedFS{FS: below, w: w} }

// watchedFS measures the operations on its files and directories. Directory operations are Background.
type watchedFS struct {
	vfs.FS
	w   *Watch
	log bool
}

func (f *watchedFS) do(run func() error) error {
	op := f.w.enter(Background)
	defer f.w.leave(op, nil)
	return run()
}

// Create creates a file. In the log's file system, that is a spare segment.
func (f *watchedFS) Create(name string) (file vfs.File, err error) {
	err = f.do(func() error { file, err = f.FS.Create(name); return err })
	return f.watch(file, err, BackgroundRead, Background)
}

// Open opens a file. Direct I/O, which fills spares and scrubs, is background work except on log segments, and on a file that
// is opened only for reading: that one serves the reads of hosts.
func (f *watchedFS) Open(name string, flags vfs.OpenFlags) (file vfs.File, err error) {
	read, write := Read, Background
	switch direct := flags&vfs.Direct != 0; {
	case f.log && (!direct || strings.HasSuffix(name, logSuffix)):
		read, write = BackgroundRead, Log // entries are read for lagging followers
	case direct && flags&vfs.ReadWrite != 0:
		read = BackgroundRead
	}
	err = f.do(func() error { file, err = f.FS.Open(name, flags); return err })
	return f.watch(file, err, read, write)
}

func (f *watchedFS) watch(file vfs.File, err error, read, write Class) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &watchedFile{File: file, w: f.w, read: read, write: write}, nil
}

// OpenDir opens a directory.
func (f *watchedFS) OpenDir(name string) (dir vfs.Dir, err error) {
	err = f.do(func() error { dir, err = f.FS.OpenDir(name); return err })
	if err != nil {
		return nil, err
	}
	return &watchedDir{Dir: dir, f: f}, nil
}

// Lock takes a lock. A lock is held for long, so it is not measured.
func (f *watchedFS) Lock(name string) (io.Closer, error) { return f.FS.Lock(name) }

func (f *watchedFS) Remove(name string) error {
	return f.do(func() error { return f.FS.Remove(name) })
}

func (f *watchedFS) Rename(oldname, newname string) error {
	return f.do(func() error { return f.FS.Rename(oldname, newname) })
}

// watchedFile is a file whose reads and writes have classes.
type watchedFile struct {
	vfs.File
	w           *Watch
	read, write Class
}

// readLatency returns the histogram of the file's reads, or nil if no host waits for them.
func (f *watchedFile) readLatency() *histogram {
	if f.read != Read {
		return nil
	}
	return &f.w.reads
}

func (f *watchedFile) ReadAt(p []byte, off int64) (int, error) {
	op := f.w.enter(f.read)
	defer f.w.leave(op, f.readLatency())
	f.w.in.add(len(p))
	return f.File.ReadAt(p, off)
}

// Cached passes the question on.
func (f *watchedFile) Cached(off, length int64) bool { return vfs.Cached(f.File, off, length) }

// ReadCached implements vfs.CacheReader. A miss is not counted, because a ReadAt follows.
func (f *watchedFile) ReadCached(p []byte, off int64) bool {
	op := f.w.enter(f.read)
	var h *histogram
	ok := vfs.ReadCached(f.File, p, off)
	if ok {
		f.w.in.add(len(p))
		h = f.readLatency()
	}
	f.w.leave(op, h)
	return ok
}

// ReadBatch implements vfs.BatchReader. A batch is one sample of the latency, and each range counts as an operation.
func (f *watchedFile) ReadBatch(ranges []vfs.Range) bool {
	op := f.w.enter(f.read)
	if !vfs.ReadBatch(f.File, ranges) {
		f.w.leave(op, nil)
		return false
	}
	f.w.leave(op, f.readLatency())
	for i := range ranges {
		f.w.in.add(len(ranges[i].Data))
	}
	return true
}

func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	op := f.w.enter(f.write)
	defer f.w.leave(op, nil)
	f.w.out.add(len(p))
	return f.File.WriteAt(p, off)
}

// WriteBatch implements vfs.BatchWriter. Each range counts as an operation.
func (f *watchedFile) WriteBatch(ranges []vfs.Range) error {
	op := f.w.enter(f.write)
	defer f.w.leave(op, nil)
	for i := range ranges {
		f.w.out.add(len(ranges[i].Data))
	}
	return vfs.WriteBatch(f.File, ranges)
}

// Sync counts only the syncs of the log, because every write needs one.
func (f *watchedFile) Sync() error { return f.sync(f.File.Sync) }

func (f *watchedFile) sync(do func() error) error {
	op := f.w.enter(f.write)
	var h *histogram
	if f.write == Log {
		h = &f.w.syncs
	}
	defer f.w.leave(op, h)
	return do()
}

// WriteSync implements vfs.SyncWriter. It is measured as a Sync, including the write.
func (f *watchedFile) WriteSync(p []byte, off int64) error {
	f.w.out.add(len(p))
	return f.sync(func() error { return vfs.WriteSync(f.File, p, off) })
}

// WriteDurable implements vfs.DurableWriter. It is measured as WriteSync is.
func (f *watchedFile) WriteDurable(p []byte, off int64) error {
	f.w.out.add(len(p))
	return f.sync(func() error { return vfs.WriteDurable(f.File, p, off) })
}

func (f *watchedFile) Truncate(size int64) error {
	op := f.w.enter(Background)
	defer f.w.leave(op, nil)
	return f.File.Truncate(size)
}

func (f *watchedFile) Preallocate(off, length int64, keepSize bool) error {
	op := f.w.enter(Background)
	defer f.w.leave(op, nil)
	return f.File.Preallocate(off, length, keepSize)
}

func (f *watchedFile) PunchHole(off, length int64) error {
	op := f.w.enter(Background)
	defer f.w.leave(op, nil)
	return f.File.PunchHole(off, length)
}

// Prefetch passes the hint on. It blocks while the disk's queue is full. The ReadAt that follows counts the bytes.
func (f *watchedFile) Prefetch(off, length int64) {
	if p, ok := f.File.(vfs.Prefetcher); ok {
		op := f.w.enter(f.read)
		defer f.w.leave(op, nil)
		p.Prefetch(off, length)
	}
}

// ListHoles implements vfs.HoleLister. It is not watched, because it may take long on a healthy disk.
func (f *watchedFile) ListHoles(found func(off, length int64)) error {
	return vfs.ListHoles(f.File, found)
}

type watchedDir struct {
	vfs.Dir
	f *watchedFS
}

func (d *watchedDir) Sync() error { return d.f.do(d.Dir.Sync) }

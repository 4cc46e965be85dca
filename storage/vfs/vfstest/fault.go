package vfstest

import (
	"io"
	"io/fs"
	"path"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// OpKind names a method of FS, File or Dir.
type OpKind uint8

// The operations that an Injector sees.
const (
	OpCreate OpKind = iota + 1
	OpOpen
	OpOpenDir
	OpRemove
	OpRename
	OpList
	OpMkdirAll
	OpStat
	OpLock
	OpSpace
	OpReadAt
	OpWriteAt
	OpSync
	OpTruncate
	OpSize
	OpPreallocate
	OpPunchHole
	OpClose
	OpDirSync
)

var opNames = [...]string{
	"none", "create", "open", "opendir", "remove", "rename", "list", "mkdirall", "stat", "lock", "space",
	"readat", "writeat", "sync", "truncate", "size", "preallocate", "punchhole", "close", "dirsync",
}

func (k OpKind) String() string {
	if int(k) < len(opNames) {
		return opNames[k]
	}
	return "unknown"
}

// Op describes an operation that is about to be performed.
type Op struct {
	Kind OpKind
	// Path is the path of the file or directory. For a rename it is the old path.
	Path string
	// NewPath is the new path of a rename.
	NewPath string
	// Offset and Length are the byte range of a read, write, preallocation or hole; Offset is the new size of a
	// truncation.
	Offset, Length int64
	// NoWait marks the OpReadAt of a ReadCached. An injected error makes it a cache miss.
	NoWait bool
	// Queued marks the OpReadAt of a ReadQueue, which has a goroutine of its own.
	Queued bool
}

// Base returns the last element of the path.
func (o Op) Base() string { return path.Base(o.Path) }

// Fault changes the outcome of an operation. The zero Fault has no effect.
type Fault struct {
	// Err makes the operation fail with this error, wrapped in an fs.PathError.
	Err error
	// Short is how many bytes of a failing WriteAt reach the file before the error.
	Short int
	// After performs the whole operation before returning Err, as if only the response were lost.
	After bool
	// Flip lists bits that are inverted in the data of a ReadAt or WriteAt, counted from the first bit of the
	// operation's range; those beyond its end are ignored.
	Flip []int64
}

// Injector chooses the fault for each operation. It is called before the operation, on the caller's goroutine, possibly
// concurrently. It may block to simulate a slow or stuck disk, and may inspect or crash the underlying file system.
type Injector func(Op) Fault

// NewFault returns a file system that calls inject before every operation on below.
func NewFault(below vfs.FS, inject Injector) vfs.FS { return &faultFS{below: below, inject: inject} }

type faultFS struct {
	below  vfs.FS
	inject Injector
}

// do runs one operation that has no data.
func (f *faultFS) do(op Op, run func() error) error {
	ft := f.inject(op)
	if ft.Err == nil {
		return run()
	}
	if ft.After {
		if err := run(); err != nil {
			return err
		}
	}
	return opError(op, ft.Err)
}

func opError(op Op, err error) error {
	return &fs.PathError{Op: op.Kind.String(), Path: op.Path, Err: err}
}

func (f *faultFS) Create(name string) (vfs.File, error) {
	var file vfs.File
	err := f.do(Op{Kind: OpCreate, Path: name}, func() (err error) {
		file, err = f.below.Create(name)
		return err
	})
	return f.wrap(name, vfs.ReadWrite, file, err)
}

func (f *faultFS) Open(name string, flags vfs.OpenFlags) (vfs.File, error) {
	var file vfs.File
	err := f.do(Op{Kind: OpOpen, Path: name}, func() (err error) {
		file, err = f.below.Open(name, flags)
		return err
	})
	return f.wrap(name, flags, file, err)
}

func (f *faultFS) wrap(name string, flags vfs.OpenFlags, file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		if file != nil {
			_ = file.Close() // the injected error wins
		}
		return nil, err
	}
	return &faultFile{fs: f, name: name, below: file, direct: flags&vfs.Direct != 0}, nil
}

func (f *faultFS) OpenDir(name string) (vfs.Dir, error) {
	var dir vfs.Dir
	err := f.do(Op{Kind: OpOpenDir, Path: name}, func() (err error) {
		dir, err = f.below.OpenDir(name)
		return err
	})
	if err != nil {
		if dir != nil {
			_ = dir.Close() // the injected error wins
		}
		return nil, err
	}
	return &faultDir{fs: f, name: name, below: dir}, nil
}

func (f *faultFS) Remove(name string) error {
	return f.do(Op{Kind: OpRemove, Path: name}, func() error { return f.below.Remove(name) })
}

func (f *faultFS) Rename(oldname, newname string) error {
	return f.do(Op{Kind: OpRename, Path: oldname, NewPath: newname}, func() error {
		return f.below.Rename(oldname, newname)
	})
}

func (f *faultFS) List(dir string) (names []string, err error) {
	err = f.do(Op{Kind: OpList, Path: dir}, func() (err error) {
		names, err = f.below.List(dir)
		return err
	})
	if err != nil {
		return nil, err
	}
	return names, nil
}

func (f *faultFS) MkdirAll(dir string) error {
	return f.do(Op{Kind: OpMkdirAll, Path: dir}, func() error { return f.below.MkdirAll(dir) })
}

func (f *faultFS) Stat(name string) (info vfs.Info, err error) {
	err = f.do(Op{Kind: OpStat, Path: name}, func() (err error) {
		info, err = f.below.Stat(name)
		return err
	})
	return info, err
}

func (f *faultFS) Lock(name string) (io.Closer, error) {
	var c io.Closer
	err := f.do(Op{Kind: OpLock, Path: name}, func() (err error) {
		c, err = f.below.Lock(name)
		return err
	})
	if err != nil {
		if c != nil {
			_ = c.Close() // the injected error wins
		}
		return nil, err
	}
	return c, nil
}

func (f *faultFS) Space(dir string) (s vfs.Space, err error) {
	err = f.do(Op{Kind: OpSpace, Path: dir}, func() (err error) {
		s, err = f.below.Space(dir)
		return err
	})
	return s, err
}

type faultFile struct {
	fs     *faultFS
	name   string
	below  vfs.File
	direct bool
}

func (f *faultFile) ReadAt(p []byte, off int64) (int, error) { return f.read(p, off, false) }

func (f *faultFile) read(p []byte, off int64, queued bool) (int, error) {
	op := Op{Kind: OpReadAt, Path: f.name, Offset: off, Length: int64(len(p)), Queued: queued}
	ft := f.fs.inject(op)
	if ft.Err != nil {
		return 0, opError(op, ft.Err)
	}
	n, err := f.below.ReadAt(p, off)
	flip(p[:n], ft.Flip)
	return n, err
}

// Cached implements CacheReader. It is only a hint, so the injector does not see it.
func (f *faultFile) Cached(off, length int64) bool { return vfs.Cached(f.below, off, length) }

// ReadCached implements CacheReader.
func (f *faultFile) ReadCached(p []byte, off int64) bool {
	ft := f.fs.inject(Op{Kind: OpReadAt, Path: f.name, Offset: off, Length: int64(len(p)), NoWait: true})
	if ft.Err != nil || !vfs.ReadCached(f.below, p, off) {
		return false
	}
	flip(p, ft.Flip)
	return true
}

// ReadBatch implements BatchReader. The injector sees an OpReadAt for each range.
func (f *faultFile) ReadBatch(ranges []vfs.Range) bool {
	if _, ok := f.below.(vfs.BatchReader); !ok {
		return false
	}
	for i := range ranges {
		_, ranges[i].Err = f.ReadAt(ranges[i].Data, ranges[i].Offset)
	}
	return true
}

// NewReadQueue implements QueueReader.
func (f *faultFile) NewReadQueue() vfs.ReadQueue {
	if _, ok := f.below.(vfs.QueueReader); !ok || !f.direct {
		return nil
	}
	return newGoroutineQueue(func(p []byte, off int64) (int, error) { return f.read(p, off, true) })
}

func (f *faultFile) WriteAt(p []byte, off int64) (int, error) {
	op := Op{Kind: OpWriteAt, Path: f.name, Offset: off, Length: int64(len(p))}
	ft := f.fs.inject(op)
	if len(ft.Flip) > 0 {
		p = append([]byte(nil), p...)
		flip(p, ft.Flip)
	}
	if ft.Err == nil {
		return f.below.WriteAt(p, off)
	}
	n := min(max(ft.Short, 0), len(p))
	if ft.After {
		n = len(p)
	}
	if n > 0 {
		if m, err := f.below.WriteAt(p[:n], off); err != nil {
			return m, err
		}
	}
	return n, opError(op, ft.Err)
}

func flip(p []byte, bits []int64) {
	for _, b := range bits {
		if b >= 0 && b/8 < int64(len(p)) {
			p[b/8] ^= 1 << (b % 8)
		}
	}
}

func (f *faultFile) Sync() error {
	return f.fs.do(Op{Kind: OpSync, Path: f.name}, f.below.Sync)
}

func (f *faultFile) Truncate(size int64) error {
	return f.fs.do(Op{Kind: OpTruncate, Path: f.name, Offset: size}, func() error { return f.below.Truncate(size) })
}

func (f *faultFile) Size() (size int64, err error) {
	err = f.fs.do(Op{Kind: OpSize, Path: f.name}, func() (err error) {
		size, err = f.below.Size()
		return err
	})
	return size, err
}

func (f *faultFile) Preallocate(off, length int64, keepSize bool) error {
	return f.fs.do(Op{Kind: OpPreallocate, Path: f.name, Offset: off, Length: length}, func() error {
		return f.below.Preallocate(off, length, keepSize)
	})
}

func (f *faultFile) PunchHole(off, length int64) error {
	return f.fs.do(Op{Kind: OpPunchHole, Path: f.name, Offset: off, Length: length}, func() error {
		return f.below.PunchHole(off, length)
	})
}

// ListHoles implements HoleLister. It has no faults.
func (f *faultFile) ListHoles(found func(off, length int64)) error {
	return vfs.ListHoles(f.below, found)
}

// Close always closes the underlying file. An injected error changes only the result.
func (f *faultFile) Close() error {
	op := Op{Kind: OpClose, Path: f.name}
	ft := f.fs.inject(op)
	err := f.below.Close()
	if ft.Err != nil {
		return opError(op, ft.Err)
	}
	return err
}

type faultDir struct {
	fs    *faultFS
	name  string
	below vfs.Dir
}

func (d *faultDir) Sync() error {
	return d.fs.do(Op{Kind: OpDirSync, Path: d.name}, d.below.Sync)
}

func (d *faultDir) Close() error { return d.below.Close() }

package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// BlocksName is the name of the data file.
	BlocksName    = "blocks"
	blocksMagic   = "ashlarbk"
	blocksVersion = 1
	blocksHeader  = 36
)

// raw reads and writes blocks of the data file by number. It does not know which of them are in use.
type raw struct {
	fs      vfs.FS
	dir     string
	f       vfs.File // for reads and syncs, and for writes if direct is nil
	direct  atomic.Pointer[directFiles]
	opened  []vfs.File // the files that Close closes besides f
	writers int        // of a flush

	unreadable unreadable
}

// purpose says who waits for direct I/O.
type purpose int

const (
	// forBackground is for all writes, and for the reads that no host waits for.
	forBackground purpose = iota
	forHost
	purposes
)

// directFiles has the data file opened for direct I/O, once for each purpose, so that the file system's wrapper can
// measure the latency of the hosts' reads. A write through the page cache to a range that is cached in large folios
// would write back the whole folios, many times the changed bytes.
type directFiles [purposes]vfs.File

// isFull reports whether err means that the file system is full or the file has reached its maximum size. Neither is a
// disk failure.
func isFull(err error) bool {
	return vfs.IsNoSpace(err) || errors.Is(err, syscall.EFBIG)
}

// WrapIO wraps the error of an operation on the data file.
func WrapIO(op string, err error) error {
	if isFull(err) {
		return fmt.Errorf("%w: %s: %w", ErrNoSpace, op, err)
	}
	return &IOError{Op: op, Err: err}
}

// Format creates and syncs an empty data file with a header.
func (b *raw) Format(store [16]byte) (err error) {
	f, err := b.fs.Open(path.Join(b.dir, BlocksName), vfs.CreateMissing)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	h := make([]byte, layout.BlockSize)
	copy(h, blocksMagic)
	binary.LittleEndian.PutUint16(h[8:], blocksVersion)
	copy(h[16:], store[:])
	binary.LittleEndian.PutUint32(h[32:], extent.Checksum(h[:32]))
	if err := f.Truncate(0); err != nil {
		return err
	}
	if _, err := f.WriteAt(h, 0); err != nil {
		return err
	}
	return f.Sync()
}

// openDirect opens the file for direct I/O, if the file system supports it.
func (b *raw) openDirect() error {
	var files directFiles
	for why, access := range [purposes]vfs.OpenFlags{forBackground: vfs.ReadWrite, forHost: vfs.ReadOnly} {
		d, err := b.fs.Open(path.Join(b.dir, BlocksName), access|vfs.Direct)
		switch {
		case errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EOPNOTSUPP):
			return nil
		case err != nil:
			return &IOError{Op: "open", Err: err}
		}
		b.opened = append(b.opened, d)
		files[why] = d
	}
	b.direct.Store(&files)
	return nil
}

// Close closes the data file.
func (b *raw) Close() error {
	var err error
	for _, d := range b.opened {
		err = errors.Join(err, d.Close())
	}
	if b.f != nil {
		err = errors.Join(err, b.f.Close())
	}
	return err
}

// Sync makes everything that was written durable. After an error it must not be called again.
func (b *raw) Sync() error {
	if err := b.f.Sync(); err != nil {
		return &IOError{Op: "sync", Err: err}
	}
	return nil
}

// Size returns the length of the file, in bytes.
func (b *raw) Size() (int64, error) { return b.f.Size() }

func (b *raw) readFile(at extent.Addr, p []byte) error {
	n, err := b.f.ReadAt(p, int64(at)*layout.BlockSize)
	if n == len(p) {
		return nil
	}
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	return err
}

// readDisk fills p, which must be aligned, bypassing the page cache if possible.
func (b *raw) readDisk(why purpose, at extent.Addr, p []byte) error {
	d := b.direct.Load()
	if d == nil {
		return b.readFile(at, p)
	}
	n, err := d[why].ReadAt(p, int64(at)*layout.BlockSize)
	switch {
	case n == len(p):
		return nil
	case errors.Is(err, syscall.EINVAL):
		return b.readFile(at, p)
	case err == nil:
		return io.ErrUnexpectedEOF
	}
	return err
}

// parallel calls write for each i below n, on up to b.writers goroutines including the caller's, and waits for them.
// After an error it starts no more calls.
func (b *raw) parallel(n int, write func(i int) error) error {
	var next, failed atomic.Int64
	errs := make([]error, max(1, min(b.writers, n)))
	work := func(w int) {
		for failed.Load() == 0 {
			i := int(next.Add(1)) - 1
			if i >= n {
				return
			}
			errs[w] = write(i)
			if errs[w] != nil {
				failed.Store(1)
			}
		}
	}
	var wg sync.WaitGroup
	for w := range errs[1:] {
		wg.Go(func() { work(w + 1) })
	}
	work(0)
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// buffers is shared by all files, so that a process that opens one after another does not allocate new ones.
var buffers = sync.Pool{New: func() any {
	p := vfs.Aligned(flushMax)
	return &p
}}

// buffer returns an aligned buffer of flushMax bytes, to be returned to buffers.
func buffer() *[]byte { return buffers.Get().(*[]byte) }

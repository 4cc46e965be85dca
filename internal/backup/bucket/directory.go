package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

const (
	// directoryCallsMax limits the threads that a hung mount can hold.
	directoryCallsMax = 64
	// directoryTimeout limits one call, or the reading of one directory in a listing.
	directoryTimeout = 5 * time.Minute
	// staleAttempts limits the attempts after ESTALE, which NFS returns when another client has replaced a file.
	staleAttempts = 3
	// bulkSize is the size from which data is dropped from the page cache, and the size of each read and write.
	bulkSize = 256 << 10
)

var (
	// directorySlots maps a path to its semaphore. It is global, because stuck calls outlive the Bucket that made them.
	directorySlots sync.Map
	bulkBuffers    = sync.Pool{New: func() any { return new([bulkSize]byte) }}
)

// directory is a Bucket with one file per object. A root that is missing or empty is ErrNoBucket, because that is what
// a share looks like while it is not mounted. Only Create of a top-level object starts to use such a root.
type directory struct {
	path  string
	slots chan struct{}
	// system has the mounts. mounted is set once they have been checked, and device once the root has been used.
	system  blockdev.System
	mounted atomic.Bool
	device  atomic.Pointer[uint64]
	// readFailed is set after ErrUnreadable. Later reads avoid the page cache, because they have to show whether the disk works.
	readFailed atomic.Bool
	// exclusiveMoves and readAt are fields so that tests can imitate other file systems.
	exclusiveMoves []move
	readAt         func(f *os.File, p []byte, offset int64) (int, error)
	mu             struct {
		sync.Mutex
		swept time.Time
	}
}

func newDirectory(path string) *directory {
	slots, _ := directorySlots.LoadOrStore(path, make(chan struct{}, directoryCallsMax))
	return &directory{
		path: path, slots: slots.(chan struct{}),
		exclusiveMoves: []move{(*os.Root).Link, renameNoReplace, lookAndRename}, readAt: (*os.File).ReadAt,
	}
}

// call runs f in a goroutine, which it abandons when ctx ends, because a system call on a hung mount cannot be
// interrupted. After an error, the caller must not read what f writes.
func (d *directory) call(ctx context.Context, verb, name string, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, directoryTimeout, errors.New("the file system does not respond"))
	defer cancel()
	done := make(chan error, 1)
	select {
	case d.slots <- struct{}{}:
		go func() {
			defer func() { <-d.slots }()
			end := observeCall(ctx)
			err := context.Cause(ctx)
			for i := 0; i == 0 && err == nil || i < staleAttempts && errors.Is(err, unix.ESTALE); i++ {
				err = f(ctx)
			}
			end()
			done <- err
		}()
	case <-ctx.Done():
	}
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", verb, path.Join(d.path, name), explainFileError(err))
	}
	return nil
}

func explainFileError(err error) error {
	errno, ok := errors.AsType[unix.Errno](err)
	switch {
	case !ok:
		return err
	case errno == unix.ENOSPC:
		return fmt.Errorf("%w: the file system is full", ErrFull)
	case errno == unix.EDQUOT:
		return fmt.Errorf("%w: the disk quota is used up", ErrFull)
	case errno == unix.EROFS:
		return fmt.Errorf("%w: the file system is read-only", ErrDenied)
	case errno == unix.EACCES || errno == unix.EPERM:
		return fmt.Errorf("%w: the user with id %d lacks permission", ErrDenied, os.Geteuid())
	}
	return errno
}

// noDirectoryError is ErrNoBucket with a text that does not mention a bucket.
type noDirectoryError string

func (e noDirectoryError) Error() string { return string(e) }
func (noDirectoryError) Unwrap() error   { return ErrNoBucket }

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR)
}

// inRoot calls f with the root. An os.Root refuses symbolic links that lead outside. It also opens each directory of a
// path, which makes an NFS client check its cached entries, so other machines' new objects are found at once.
func (d *directory) inRoot(mayBeEmpty bool, f func(*os.Root) error) error {
	root, err := os.OpenRoot(d.path + "/.")
	if isMissing(err) {
		return noDirectoryError(d.path + " is missing or not a directory; is its file system mounted?")
	}
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	if !mayBeEmpty {
		err = withFile(root, ".", func(dir *os.File) error {
			_, err := dir.Readdirnames(1)
			return err
		})
	}
	if errors.Is(err, io.EOF) {
		return noDirectoryError("the directory " + d.path + " is empty; is its file system mounted?")
	}
	if err != nil {
		return err
	}
	if err := d.checkDevice(root); err != nil {
		return err
	}
	return f(root)
}

// withFile opens a file or directory for reading.
func withFile(root *os.Root, name string, f func(*os.File) error) error {
	file, err := root.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	return f(file)
}

func (d *directory) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	if err := CheckRange(name, offset, length); err != nil {
		return dst, err
	}
	out := &loan{data: dst}
	err := d.call(ctx, "read", name, func(context.Context) error {
		return d.inRoot(false, func(root *os.Root) error {
			err := withFile(root, name, func(f *os.File) error { return d.readRange(f, out, len(dst), offset, length) })
			if isMissing(err) {
				return ErrNotFound
			}
			return explainFileRead(err)
		})
	})
	data := out.end()
	if errors.Is(err, ErrUnreadable) {
		d.readFailed.Store(true)
	}
	if err != nil {
		return dst, err
	}
	return data, nil
}

// readRange appends to the first keep bytes of out.
func (d *directory) readRange(f *os.File, out *loan, keep int, offset, length int64) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return ErrNotFound
	}
	if d.readFailed.Load() {
		dropCache(f, 0, 0)
	}
	length = max(0, min(length, info.Size()-offset))
	if err := out.use(func(data []byte) []byte { return slices.Grow(data[:keep], int(length)) }); err != nil {
		return err
	}
	buf := bulkBuffers.Get().(*[bulkSize]byte)
	defer bulkBuffers.Put(buf)
	for done := int64(0); done < length; done += bulkSize {
		part := buf[:min(bulkSize, length-done)]
		if _, err := d.readAt(f, part, offset+done); err != nil {
			return err
		}
		if err := out.use(func(data []byte) []byte { return append(data, part...) }); err != nil {
			return err
		}
	}
	if info.Size() >= bulkSize && length > 0 {
		dropCache(f, offset, length)
	}
	return nil
}

func dropCache(f *os.File, offset, length int64) {
	_ = unix.Fadvise(int(f.Fd()), offset, length, unix.FADV_DONTNEED) // only advice
}

func (d *directory) List(ctx context.Context, dir string, recursive bool, f func(Object) error) error {
	if err := CheckDir(dir); err != nil {
		return err
	}
	var objects []Object
	err := d.call(ctx, "list", dir, func(context.Context) error {
		return d.inRoot(false, func(root *os.Root) (err error) {
			objects, err = readDirectory(root, dir, "", recursive)
			return err
		})
	})
	if err != nil {
		return err
	}
	for _, o := range objects {
		if recursive && isDir(o.Name) {
			err = d.List(ctx, o.Name, true, f)
		} else {
			err = f(o)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func isDir(name string) bool { return name[len(name)-1] == '/' }

// readEntries returns the files and subdirectories of dir that have valid names.
func readEntries(root *os.Root, dir string) (entries []fs.DirEntry, err error) {
	err = withFile(root, path.Clean(dir), func(f *os.File) (err error) {
		entries, err = f.ReadDir(-1)
		return err
	})
	if isMissing(err) {
		return nil, nil
	}
	return slices.DeleteFunc(entries, func(e fs.DirEntry) bool {
		return CheckName(dir+e.Name()) != nil || dir+e.Name() == "lost+found"
	}), err
}

// readDirectory lists the names after a given one in one level. Like S3, it omits subdirectories without objects, unless withEmpty is set.
func readDirectory(root *os.Root, dir, after string, withEmpty bool) ([]Object, error) {
	entries, err := readEntries(root, dir)
	if err != nil {
		return nil, err
	}
	var objects []Object
	for _, e := range entries {
		if e.Name() <= after {
			continue
		}
		name := dir + e.Name()
		if e.IsDir() {
			used := withEmpty
			if !used {
				if used, err = hasObjects(root, name+"/"); err != nil {
					return nil, err
				}
			}
			if used {
				objects = append(objects, Object{Name: name + "/"})
			}
			continue
		}
		info, err := e.Info()
		if isMissing(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if info.Mode().IsRegular() {
			objects = append(objects, Object{Name: name, Size: info.Size(), Modified: info.ModTime()})
		}
	}
	return objects, nil
}

func hasObjects(root *os.Root, dir string) (bool, error) {
	entries, err := readEntries(root, dir)
	for _, e := range entries {
		if e.Type().IsRegular() {
			return true, nil
		}
		if e.IsDir() {
			if found, err := hasObjects(root, dir+e.Name()+"/"); found || err != nil {
				return found, err
			}
		}
	}
	return false, err
}

package bucket

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// tempDir has the files that are being written. It is not a valid name, so readers never see it.
	tempDir = ".tmp"
	// leftoverAge is the age at which a temporary file is deleted. It is well above directoryTimeout.
	leftoverAge = time.Hour
	// sweepInterval is the time between two searches for such files.
	sweepInterval = 10 * time.Minute
	// publishAttempts limits how often a writer recreates a directory that a Delete has removed.
	publishAttempts = 100
)

func (d *directory) Put(ctx context.Context, name string, data []byte) error {
	return d.store(ctx, name, data, false)
}

func (d *directory) Create(ctx context.Context, name string, data []byte) error {
	return d.store(ctx, name, data, true)
}

func (d *directory) store(ctx context.Context, name string, data []byte, exclusive bool) error {
	if err := CheckName(name); err != nil {
		return err
	}
	in := &loan{data: data}
	defer in.end()
	first := exclusive && !strings.Contains(name, "/")
	return d.call(ctx, "write", name, func(ctx context.Context) error {
		if err := d.checkMounted(); err != nil {
			return err
		}
		if first {
			if err := d.makeRoot(); err != nil {
				return err
			}
		}
		return d.inRoot(first, func(root *os.Root) error { return d.write(ctx, root, name, in, exclusive) })
	})
}

func (d *directory) makeRoot() error {
	if err := d.checkNoChunkserver(); err != nil {
		return err
	}
	if _, err := os.Stat(d.path); !isMissing(err) {
		return err
	}
	parent := path.Dir(d.path)
	err := os.Mkdir(d.path, 0o700)
	if isMissing(err) {
		return noDirectoryError(parent + " is missing or not a directory; mount or create it first")
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	f, err := os.Open(parent)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	return syncDirectory(f)
}

func (d *directory) write(ctx context.Context, root *os.Root, name string, in *loan, exclusive bool) error {
	if err := root.Mkdir(tempDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	// The name includes the object's directory, so that sweep can remove it if the writer is killed after creating it.
	temp := tempDir + "/" + rand.Text()
	if dir := url.PathEscape(path.Dir(name)); len(dir) < 220 {
		temp += "-" + dir
	}
	f, err := root.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = root.Remove(temp) }() // or else a later sweep does
	info, err := f.Stat()
	if err == nil {
		d.sweep(root, info.ModTime())
		err = writeAll(f, in)
	}
	if err := errors.Join(err, f.Close(), context.Cause(ctx)); err != nil {
		return err
	}
	err = d.publish(root, temp, name, info, exclusive)
	if err != nil && !errors.Is(err, ErrExists) {
		removeEmpty(root, path.Dir(name))
		return err
	}
	// Another writer may have created a parent, or the object, and not synced it yet.
	for dir := name; dir != "."; {
		dir = path.Dir(dir)
		if err := withFile(root, dir, syncDirectory); err != nil && !isMissing(err) {
			return err
		}
	}
	return err
}

func writeAll(f *os.File, in *loan) error {
	buf := bulkBuffers.Get().(*[bulkSize]byte)
	defer bulkBuffers.Put(buf)
	size := 0
	for {
		n, err := in.ReadAt(buf[:], int64(size))
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if n == 0 {
			break
		}
		if _, err := f.Write(buf[:n]); err != nil {
			return err
		}
		size += n
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if size >= bulkSize {
		dropCache(f, 0, 0)
	}
	return nil
}

// publish gives the file temp, which info describes, its name.
func (d *directory) publish(root *os.Root, temp, name string, info fs.FileInfo, exclusive bool) (err error) {
	for range publishAttempts {
		if exclusive {
			err = d.moveNew(root, temp, name)
		} else {
			err = root.Rename(temp, name)
		}
		if err == nil {
			return nil
		}
		// If NFS repeats a request whose reply was lost, it reports an error although the first one succeeded.
		if now, statErr := root.Lstat(name); statErr == nil && os.SameFile(info, now) {
			return nil
		}
		if exclusive && errors.Is(err, fs.ErrExist) {
			return ErrExists
		}
		if !isRemoved(err) {
			return err
		}
		if err := root.MkdirAll(path.Dir(name), 0o700); err != nil && !isRemoved(err) && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return err
}

func isRemoved(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESTALE) }

// move gives a temporary file its name.
type move func(root *os.Root, temp, name string) error

// moveNew fails if name exists. NFS has only link for that, SMB and exFAT have only RENAME_NOREPLACE, and many FUSE
// file systems have neither. Their errors for a missing feature vary (EPERM, EINVAL, ENOSYS, EIO), so any error that
// says nothing about the files leads to the next way.
func (d *directory) moveNew(root *os.Root, temp, name string) (err error) {
	for _, try := range d.exclusiveMoves {
		err = try(root, temp, name)
		if err == nil || errors.Is(err, fs.ErrExist) || isRemoved(err) {
			break
		}
	}
	return err
}

func renameNoReplace(root *os.Root, temp, name string) error {
	return withFile(root, tempDir, func(from *os.File) error {
		return withFile(root, path.Dir(name), func(to *os.File) error {
			return unix.Renameat2(int(from.Fd()), path.Base(temp), int(to.Fd()), path.Base(name), unix.RENAME_NOREPLACE)
		})
	})
}

// lookAndRename lets two simultaneous calls both succeed, like an S3 server that ignores If-None-Match.
func lookAndRename(root *os.Root, temp, name string) error {
	_, err := root.Lstat(name)
	if err == nil {
		return fs.ErrExist
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return root.Rename(temp, name)
}

// syncDirectory accepts file systems that cannot sync a directory, such as SMB.
func syncDirectory(dir *os.File) error {
	if err := dir.Sync(); !errors.Is(err, unix.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}

// sweep deletes what killed writers have left. now is the file server's time. Errors are left to the next sweep.
func (d *directory) sweep(root *os.Root, now time.Time) {
	d.mu.Lock()
	due := time.Since(d.mu.swept) >= sweepInterval
	if due {
		d.mu.swept = time.Now()
	}
	d.mu.Unlock()
	if !due {
		return
	}
	entries, _ := fs.ReadDir(root.FS(), tempDir)
	for _, e := range entries {
		if info, err := e.Info(); err != nil || now.Sub(info.ModTime()) < leftoverAge {
			continue
		}
		_, escaped, _ := strings.Cut(e.Name(), "-")
		if dir, err := url.PathUnescape(escaped); err == nil && CheckName(dir) == nil {
			removeEmpty(root, dir)
		}
		_ = root.Remove(tempDir + "/" + e.Name())
	}
}

// removeEmpty removes dir and its parents as far as they are empty. A writer that needs one of them creates it again.
func removeEmpty(root *os.Root, dir string) {
	for ; dir != "."; dir = path.Dir(dir) {
		err := withFile(root, path.Dir(dir), func(parent *os.File) error {
			return unix.Unlinkat(int(parent.Fd()), path.Base(dir), unix.AT_REMOVEDIR)
		})
		if err != nil && !isMissing(err) {
			return
		}
	}
}

func (d *directory) Delete(ctx context.Context, name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	return d.call(ctx, "delete", name, func(context.Context) error {
		return d.inRoot(false, func(root *os.Root) error {
			err := withFile(root, path.Dir(name), func(dir *os.File) error {
				err := unix.Unlinkat(int(dir.Fd()), path.Base(name), 0)
				if err != nil && !isMissing(err) && !errors.Is(err, unix.EISDIR) {
					return err
				}
				return syncDirectory(dir)
			})
			if err != nil && !isMissing(err) {
				return err
			}
			removeEmpty(root, path.Dir(name))
			return nil
		})
	})
}

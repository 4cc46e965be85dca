// Package atomicfile writes files so that they survive a power cut. When a function of this package has succeeded, the
// content and the name are on stable storage. Until then, the name has its previous content, or does not exist
// (except with Create).
package atomicfile

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Write replaces the file at path with content.
func Write(path string, content []byte, mode fs.FileMode) error {
	return WriteFrom(path, mode, writeAll(content))
}

// WriteFrom replaces the file at path with what produce writes. The file gets exactly mode, whatever the umask is.
func WriteFrom(path string, mode fs.FileMode, produce func(io.Writer) error) error {
	f, err := createBeside(path)
	if err != nil {
		return err
	}
	return replace(path, f, mode, produce)
}

// WriteVia is like Write, but the caller names the temporary file: to keep it out of a directory that another program
// reads, or so that crashes leave at most one. It must be in the file system of path, and have one writer at a time.
func WriteVia(temporary, path string, content []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_NOFOLLOW, privateMode)
	if err != nil {
		return err
	}
	return replace(path, f, mode, writeAll(content))
}

// Rewrite is like Write, but keeps the owner and mode of an existing file.
func Rewrite(path string, content []byte, mode fs.FileMode) error {
	old, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Write(path, content, mode)
	}
	if err != nil {
		return err
	}
	f, err := createBeside(path)
	if err != nil {
		return err
	}
	owner := old.Sys().(*syscall.Stat_t)
	return replace(path, f, old.Mode().Perm(), func(w io.Writer) error {
		if err := f.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
			return err
		}
		return writeAll(content)(w)
	})
}

// Create writes a new file that only its owner can read. It fails with fs.ErrExist if the file exists. It writes in
// place, because removable media have no hard links, so a crash can leave an incomplete file.
func Create(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, privateMode)
	if err != nil {
		return err
	}
	err = cmp.Or(fill(f, privateMode, writeAll(content)), f.Close())
	if err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return SyncDir(filepath.Dir(path))
}

func writeAll(content []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	}
}

func createBeside(path string) (*os.File, error) {
	return os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*.tmp")
}

// replace fills and closes the temporary file f, and renames it to path.
func replace(path string, f *os.File, mode fs.FileMode, produce func(io.Writer) error) error {
	err := cmp.Or(fill(f, mode, produce), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the first error is the one to report
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// privateMode is the mode with which files are created.
const privateMode = 0o600

func fill(f *os.File, mode fs.FileMode, produce func(io.Writer) error) error {
	if err := produce(f); err != nil {
		return err
	}
	if mode != privateMode { // removable media and network shares may refuse any change of mode
		if err := f.Chmod(mode); err != nil {
			return err
		}
	}
	return f.Sync()
}

// SyncDir makes the names in a directory durable, if its file system can do that.
func SyncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = f.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) { // some network and FUSE file systems
		err = nil
	}
	return errors.Join(err, f.Close())
}

// Remove removes a file durably, if it exists.
func Remove(path string) error {
	if err := os.Remove(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// MakeDir durably creates a directory, unless it exists. Every user can read a new one, whatever the umask is.
func MakeDir(dir string) error {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755)); err != nil {
			return err
		}
	}
	return SyncDir(filepath.Dir(dir))
}
